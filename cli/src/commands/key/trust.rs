//! `quorate key trust`: sets the authorized keys for this node's shares.

use std::path::Path;

use tezos::{PublicKey, PublicKeyHash};

use crate::Result;
use crate::commands::shared::key_change::print_done;
use crate::commands::shared::keystore::ShareArgs;
use crate::operations::key::keystore::{self, reload};
use crate::operations::key::parse::key_hash;
use crate::operations::key::share_import::ShareImport;
use crate::ui::output;

#[derive(Debug, clap::Args)]
#[command(mut_arg("authorized_key", |arg| arg.required(true)))]
pub(in crate::commands) struct TrustArgs {
    /// Public key hashes of the threshold keys (tz4...)
    #[arg(required = true, value_name = "KEY", value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    #[command(flatten)]
    args: ShareArgs,
}

impl TrustArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = keystore::become_node_user(config_file)?;
        let shares = ShareImport::from(self.args);
        shares.trust_existing(&config, &self.keys)?;

        let bakers =
            status::phrasing::join_with_and(shares.authorized_keys.iter().map(PublicKey::hash));
        print_done(&format!("this node signs only for {bakers}"));
        output::paragraph("Repeat this command on the other nodes, then run `quorate key check`.");
        reload(&config)
    }
}
