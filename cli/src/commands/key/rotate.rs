//! `quorate key rotate`: enrolls a baker's next consensus and companion keys, before they are
//! registered on the chain.

use std::path::{Path, PathBuf};

use tezos::{PublicKey, PublicKeyHash};

use crate::Result;
use crate::commands::shared::path;
use crate::local::machine::Machine;
use crate::operations::key::parse::{key_hash, list_item};
use crate::operations::onboarding::rotate::Rotate;
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct RotateArgs {
    /// Octez wallet, or its `secret_keys` file, with new keys named `consensus`, `companion` or
    /// both
    #[arg(value_name = "DIR", value_parser = path::parser())]
    wallet: PathBuf,
    /// Generate both keys, and save an encrypted copy in DIR
    ///
    /// Use a new DIR for each rotation. With `--yes`, repeating the command reuses the keys in DIR.
    /// If you have moved that copy, Quorate generates another pair.
    #[arg(long)]
    generate: bool,
    /// Address of your baker. Default: the one in node.toml
    #[arg(long, value_name = "tz...", value_parser = key_hash)]
    baker: Option<PublicKeyHash>,
    /// RPC address of your octez-node. Default: the one in node.toml
    #[arg(long, value_name = "ADDRESS")]
    octez_node: Option<String>,
    /// File with the passwords of the new keys, one per line. Default: a prompt
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// Public key with which a baker authenticates, or `none`. Can be repeated. Default: those of
    /// the current key
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = list_item::<PublicKey>)]
    authorized_key: Vec<Option<PublicKey>>,
    /// Confirm that no other signer has the new keys, and send them to the other nodes without
    /// asking
    #[arg(long)]
    yes: bool,
}

impl RotateArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let rotate = Rotate {
            wallet: self.wallet,
            generate: self.generate,
            baker: self.baker,
            octez_node: self.octez_node,
            password_file: self.password_file,
            authorized_key: self.authorized_key,
            prompt: Prompt::new(self.yes),
        };
        Machine::run_hardened(config_file, async |machine| rotate.run(machine).await)
    }
}
