//! `quorate dev`: runs a test cluster on this machine.

use std::path::PathBuf;

use node::exit::ExitError;
use tezos::Curve;

use super::shared::path;
use crate::Result;
use crate::dev::{self, DevOptions};

/// The options of `quorate dev`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct DevArgs {
    /// Directory for the cluster, which the next run uses again
    /// [default: ~/.local/state/quorate/dev]
    #[arg(long, value_parser = path::parser())]
    dir: Option<PathBuf>,
    /// Port of the signer API of node 1. The other ports follow; 0 chooses free ports
    #[arg(long, default_value_t = 6732, value_name = "PORT")]
    signer_port: u16,
    /// Keep the keys in SoftHSM tokens. This is a separate cluster, in the subdirectory `hsm`
    #[arg(long)]
    hsm: bool,
    /// Curves of the keys. Default: all
    #[arg(long, value_delimiter = ',', hide = true)]
    keys: Vec<Curve>,
    /// Stop after the demo. The exit code is 1 if it failed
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
        // The exit code is 1, whatever failed on a node.
        dev::run(&options).map_err(ExitError::failed)
    }
}
