//! `quorate config`: checks the configuration file.

use std::path::Path;

use clap::Subcommand;

use crate::Result;
use crate::operations::config::check_config;
use crate::ui::output;

/// Validate the configuration file
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Check the configuration file and list all errors
    Check,
}

impl Command {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let Self::Check = self;
        check_config(config_file)?;
        output::line(&format!("{} is valid", config_file.display()));
        Ok(())
    }
}
