//! `quorate key check`: checks that every node can sign with every enrolled key.

use std::path::Path;

use node::exit::ExitError;
use status::{Severity, numbered_list};

use crate::Result;
use crate::local::with_node;
use crate::operations::key::availability::KeyAvailability;
use crate::operations::key::check::{self, OldShares};
use crate::ui::output;

pub(super) fn run(config_file: &Path, json: bool) -> Result<()> {
    let (keys, problems) = with_node(config_file, async |node| {
        let enabled = check::enabled_keys(&node).await?;
        let keys = check::availability(&node, &enabled, OldShares::Delete).await?;
        Ok((keys, check::threshold_key_problems(&node).await?))
    })?;

    if json {
        output::json(&keys)?;
    } else if keys.is_empty() {
        output::line("No keys are enabled. See `quorate key list`.");
    } else {
        for key in &keys {
            key.print();
        }
    }
    if !problems.is_empty() {
        output::note(&format!("\n{}", numbered_list(&problems).trim_end()));
    }

    if !keys.iter().all(KeyAvailability::can_sign) {
        return Err(ExitError::failed(
            "some nodes cannot sign with some keys; fix the errors above, then run `quorate key \
             reload` on those nodes",
        ));
    }

    // `Severity` is ordered from the most severe to the least. `Little` doesn't put baking at risk.
    let has_serious_problem = problems
        .iter()
        .any(|problem| problem.severity < Severity::Little);
    if has_serious_problem || !keys.iter().all(KeyAvailability::is_complete) {
        return Err(ExitError::failed(
            "every node can sign, but some shares need attention; fix the errors above, then run \
             `quorate key check` again",
        ));
    }
    Ok(())
}
