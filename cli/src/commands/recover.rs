//! `quorate recover`: the steps of `quorate setup`, restricted to a disaster recovery.

use std::path::{Path, PathBuf};

use super::shared::onboarding::{AddArgs, HostArgs, PingArgs};
use super::shared::path;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::setup::{Goal, Setup};

const EXAMPLES: &str = "\
Examples:
  # On the last surviving node
  quorate recover

  # On one new machine, if no node has survived
  quorate recover --backup ./quorate-backups";

/// Start a new cluster after losing most or all nodes
///
/// Recovery is the last resort: if the old nodes or another signer are still running, you can
/// double sign. Run `quorate check` first to rule out other causes. Then run this command on the
/// surviving node, or with `--backup` on one new machine if none has survived.
///
/// It creates a one-node cluster with the same keys and policies, and prints a join command for two
/// more machines. Signing resumes after a safety margin of 100 levels. Backups don't contain secret
/// keys, so have those ready.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
// Recovered keys keep their policies, including their authorized keys.
#[command(mut_arg("authorized_key", |option| option.hide(true)))]
pub(super) struct RecoverArgs {
    /// Watermark backups, or a directory that contains them. Required if no node has survived
    #[arg(long, num_args = 1.., value_name = "FILE", value_parser = path::parser())]
    #[arg(conflicts_with = "authorized_key")]
    backup: Vec<PathBuf>,
    #[command(flatten)]
    add: AddArgs,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    ping: PingArgs,
}

impl RecoverArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let setup = Setup {
            goal: Goal::Recovery,
            add: self.add.into(),
            host: self.host.into(),
            heartbeat_url: self.ping.url()?,
            no_key: false,
            backups: self.backup,
        };
        Machine::run_hardened(config_file, async |machine| setup.run(machine).await)
    }
}
