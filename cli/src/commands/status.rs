//! `quorate status`: shows the status of this node.

use std::path::Path;

use crate::Result;
use crate::local::with_node;
use crate::operations::status::settled;
use crate::ui::output;

pub(super) fn run(file: &Path, json: bool) -> Result<()> {
    let status = with_node(file, async |node| settled(&node).await)?;
    if json {
        return output::json(&status);
    }
    output::line(&status.node_screen());
    Ok(())
}
