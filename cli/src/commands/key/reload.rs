//! `quorate key reload`: makes the running node reread its keystores.

use std::path::Path;

use node::exit::ExitError;

use crate::Result;
use crate::local::with_node;
use crate::ui::{Progress, output};

pub(super) fn run(config_file: &Path) -> Result<()> {
    let loaded = with_node(config_file, async |node| {
        let _progress = Progress::start("Reloading the keystores");
        node.reload_and_retry_pins().await
    })?;

    output::line(&format!("keys loaded: {}", loaded.keys.len()));
    for warning in &loaded.warnings {
        output::warning(warning);
    }

    if loaded.errors.is_empty() {
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "{}\nfix this, then run `quorate key reload` again",
        loaded.errors.join("\n")
    )))
}
