//! `quorate key apply`: changes the enrolled keys to match a file.

use std::path::{Path, PathBuf};

use node::exit::{Exit, ExitError};
use node::input::{self, CONFIG_BYTES_MAX};
use rules::change::Intent;

use crate::commands::shared::args::{AllowFarAhead, OverrideStop};
use crate::commands::shared::path;
use crate::local::with_node;
use crate::operations::key::apply::apply;
use crate::ui::Prompt;
use crate::{Result, keys_file};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ApplyArgs {
    /// TOML file with a `[[key]]` table for each key
    ///
    /// Each table needs `public_key`, and either `chains` or `any_chain_from`. It can also set
    /// `enabled`, `role`, `kinds`, `operations`, `ballots`, `authorized_keys` and `signatures`.
    #[arg(value_parser = path::parser())]
    file: PathBuf,
    #[command(flatten)]
    stop: OverrideStop,
    #[command(flatten)]
    far_ahead: AllowFarAhead,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl ApplyArgs {
    pub(in crate::commands) fn run(self, config: &Path) -> Result<()> {
        let text = input::read_text_file(&self.file, CONFIG_BYTES_MAX)
            .map_err(|error| ExitError::new(Exit::Config, error.with_advice()))?;
        let wanted = keys_file::parse(&text).map_err(|errors| {
            ExitError::new(Exit::Config, format!("{}: {errors}", self.file.display()))
        })?;

        let intent = Intent {
            resume: self.stop.resume(),
            ..self.far_ahead.intent()
        };
        with_node(config, |node| {
            apply(config, node, wanted, intent, Prompt::new(self.yes))
        })
    }
}
