//! `quorate key check`: checks that every node can sign with every enrolled key.

use std::path::Path;

use node::exit::ExitError;
use status::{Cost, numbered};

use crate::Result;
use crate::local::with_node;
use crate::operations::key::check::{KeyAvailability, enabled_keys, rows, threshold_key_problems};
use crate::ui::output;

/// Prints which nodes can sign with each key.
pub(super) fn run(file: &Path, json: bool) -> Result<()> {
    let (rows, problems) = with_node(file, async |node| {
        let keys = enabled_keys(&node).await?;
        Ok((
            rows(&node, &keys, true).await?,
            threshold_key_problems(&node).await?,
        ))
    })?;
    if json {
        output::json(&rows)?;
    } else {
        if rows.is_empty() {
            output::line("no enrolled key may sign; see `quorate key list`");
        }
        rows.iter().for_each(KeyAvailability::print);
    }
    if !problems.is_empty() {
        output::note(&format!("\n{}", numbered(&problems).trim_end()));
    }
    match rows.iter().all(KeyAvailability::is_complete)
        && problems.iter().all(|problem| problem.cost >= Cost::Little)
    {
        true => Ok(()),
        false if rows.iter().all(KeyAvailability::can_sign) => Err(ExitError::failed(
            "every node can sign, but the shares are not as they should be; fix the errors above, then run \
             `quorate key check` again",
        )),
        false => Err(ExitError::failed(
            "some nodes cannot sign with some keys; fix the errors above, then run `quorate key \
             reload` on these nodes",
        )),
    }
}
