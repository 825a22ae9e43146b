//! `quorate dev`: runs a test cluster on this machine.

use std::path::PathBuf;

use node::exit::ExitError;
use tezos::Curve;

use super::shared::path;
use crate::Result;
use crate::dev::{self, DevOptions};

const EXAMPLES: &str = "\
Examples:
  # Run the demo, then experiment with the cluster
  quorate dev

  # Run only the demo, on free ports and with the keys in SoftHSM
  quorate dev --demo --signer-port 0 --hsm";

/// Try Quorate on a local three-node test cluster
///
/// Starts three nodes with test keys, and demonstrates signing, double signing protection and
/// failover. The cluster then keeps running until you press Ctrl-C, and in a terminal it keeps baking
/// too. You don't need root, Octez or a network connection.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct DevArgs {
    /// Directory for the cluster's files, which are reused between runs
    /// [default: ~/.local/state/quorate/dev]
    #[arg(long, value_parser = path::parser())]
    dir: Option<PathBuf>,
    /// Signer API port of node 1, from which the other ports are derived (0 picks free ports)
    #[arg(long, default_value_t = 6732, value_name = "PORT")]
    signer_port: u16,
    /// Keep the keys in SoftHSM tokens, using a separate cluster in the `hsm` subdirectory
    #[arg(long)]
    hsm: bool,
    /// Curves to generate keys on [default: tz4 in a terminal, otherwise all]
    #[arg(long, value_delimiter = ',', hide = true)]
    keys: Vec<Curve>,
    /// Exit after the demo, with code 1 if it failed
    #[arg(long)]
    demo: bool,
}

impl DevArgs {
    pub(super) fn run(self) -> Result<()> {
        let options = DevOptions {
            dir: self.dir,
            signer_port: self.signer_port,
            hsm: self.hsm,
            keys: self.keys,
            demo: self.demo,
        };

        // Always exit with 1, because the specific codes describe a node rather than this command.
        dev::run(&options).map_err(ExitError::failed)
    }
}
