//! `quorate key seal`: stores a secret on disk, encrypted by this node's HSM.

use std::path::Path;

use crate::Result;
use crate::commands::shared::keystore::{SecretKeyArgs, ShareArgs, report_stored};
use crate::operations::key::seal::Seal;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SealArgs {
    #[command(flatten)]
    secret: SecretKeyArgs,
    #[command(flatten)]
    shares: ShareArgs,
    /// Position of the `[[keystore]]` in node.toml, starting at 1. Default: the first sealed
    /// keystore
    #[arg(long, value_name = "N")]
    keystore: Option<usize>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl SealArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let (input, config) = self.secret.open_and_become_node_user(config_file)?;
        let seal = Seal {
            input,
            share_import: self.shares.into(),
            keystore: self.keystore,
        };
        report_stored(&config, &seal.run(&config)?, self.json)
    }
}
