//! `quorate key import`: stores a secret key or shares on this node.

use std::path::Path;

use crate::Result;
use crate::commands::shared::keystore::{
    KeystoreArg, NameArgs, SecretKeyArgs, ShareArgs, report_stored,
};
use crate::operations::key::import::Import;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ImportArgs {
    #[command(flatten)]
    secret: SecretKeyArgs,
    #[command(flatten)]
    shares: ShareArgs,
    #[command(flatten)]
    keystore: KeystoreArg,
    #[command(flatten)]
    name: NameArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ImportArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let (input, config) = self.secret.open_and_become_node_user(config_file)?;
        let import = Import {
            input,
            share_import: self.shares.into(),
            keystore: self.keystore.number(),
            name_in_hsm: self.name.key_name(),
        };
        report_stored(&config, &import.run(&config)?, self.json)
    }
}
