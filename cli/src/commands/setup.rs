//! `quorate setup`: sets up the first node, resumes a setup, or changes a node's settings.

use std::path::{Path, PathBuf};

use super::shared::onboarding::{AddArgs, HostArgs, PingArgs};
use super::shared::path;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::setup::{Goal, Setup};

const EXAMPLES: &str = "\
Examples:
  # Set up the first node, or resume an interrupted setup
  quorate setup

  # Set up without prompts, and print the join command
  quorate setup --octez-node 10.0.0.10 --baker tz1... --yes \\
    --secret-key-file secret_keys --authorized-key edpk...

  # Turn on alerts (run on every node)
  quorate setup --heartbeat-url URL

  # Move this node to a new address
  quorate setup --address 10.0.0.7";

/// Set up the first node, or change a node's settings
///
/// On a new machine, this writes node.toml, and starts the node and its scheduled backups. It
/// offers to create new keys for your baker. Otherwise, it imports the current keys or connects to
/// their HSM or hardware signer, and enrolls them once your old signer has stopped. It then prints
/// a join command for two more machines, and sends them the keys after you confirm. Create a
/// cluster on one machine only: two clusters with the same key can double sign.
///
/// You can interrupt setup and run it again. It starts the node if it is stopped, completes any
/// unfinished steps, and offers to send keys to the nodes that lack them.
///
/// On an existing node, --name, --address, --octez-node, --baker, --heartbeat-url and --signer
/// update node.toml and restart the node. Setup also notices when the machine's IP address has
/// changed, and asks for the other nodes' addresses if it can no longer reach them.
///
/// On a node without a quorum, setup helps you find the cause. If the other nodes are lost for
/// good, or you pass --backup, it offers the same disaster recovery as `quorate recover`. If this
/// machine's node is damaged, missing or removed, it offers to start a new cluster.
///
/// With a custom --config, a new node keeps its files next to that file and runs without systemd.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SetupArgs {
    #[command(flatten)]
    add: AddArgs,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    ping: PingArgs,
    /// Create the cluster without enrolling a key
    ///
    /// Use this before `quorate key rotate` in a script, or to migrate a key with its watermarks.
    #[arg(long, conflicts_with_all = ["secret_key_file", "signer", "backup", "authorized_key"])]
    no_key: bool,
    /// Recover a lost cluster from watermark backups, or a directory that contains them
    #[arg(long, num_args = 1.., value_name = "FILE", value_parser = path::parser())]
    #[arg(conflicts_with = "authorized_key")]
    backup: Vec<PathBuf>,
}

impl SetupArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let goal = if self.backup.is_empty() {
            Goal::Setup
        } else {
            Goal::Recovery
        };
        let setup = Setup {
            goal,
            add: self.add.into(),
            host: self.host.into(),
            heartbeat_url: self.ping.url()?,
            no_key: self.no_key,
            backups: self.backup,
        };

        Machine::run_hardened(config_file, async |machine| setup.run(machine).await)
    }
}
