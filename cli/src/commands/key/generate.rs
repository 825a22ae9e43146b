//! `quorate key generate`: creates a secret key on this node.

use std::path::Path;

use tezos::Curve;

use crate::Result;
use crate::commands::shared::keystore::{KeystoreArg, NameArgs, report_stored};
use crate::operations::key::generate::Generate;
use crate::operations::key::keystore;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct GenerateArgs {
    /// ed25519 (tz1), secp256k1 (tz2), p256 (tz3) or bls12-381 (tz4)
    curve: Curve,
    #[command(flatten)]
    keystore: KeystoreArg,
    #[command(flatten)]
    name: NameArgs,
    /// Allow copying the key to other nodes' HSMs, until you run `quorate key copy lock`
    #[arg(long)]
    copyable: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl GenerateArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = keystore::become_node_user(config_file)?;
        let generate = Generate {
            curve: self.curve,
            keystore: self.keystore.number(),
            name: self.name.key_name(),
            copyable: self.copyable,
        };
        report_stored(&config, &generate.run(&config)?, self.json)
    }
}
