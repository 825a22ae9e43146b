//! `quorate setup`: sets up the first node, resumes a setup, or changes a node's settings.

use std::path::{Path, PathBuf};

use super::shared::onboarding::{AddArgs, HostArgs};
use super::shared::path;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::setup::Setup;

#[derive(Debug, clap::Args)]
pub(super) struct SetupArgs {
    #[command(flatten)]
    add: AddArgs,
    #[command(flatten)]
    place: HostArgs,
    /// Call this URL once a minute while all is well, for alerts on your phone. `join` passes it on
    #[arg(long, value_name = "URL")]
    heartbeat_url: Option<String>,
    /// Create only the cluster: for new keys, or to move a key with its watermarks later
    #[arg(long, conflicts_with_all = ["secret_key_file", "signer", "backup", "authorized_key"])]
    no_key: bool,
    /// Continue from backups of the watermarks, or a directory of them, after all nodes are lost
    #[arg(long, conflicts_with = "authorized_key", num_args = 1.., value_name = "FILE", value_parser = path::parser())]
    backup: Vec<PathBuf>,
}

impl SetupArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let setup = Setup {
            add: self.add.into(),
            place: self.place.into(),
            heartbeat_url: self.heartbeat_url,
            no_key: self.no_key,
            backup: self.backup,
        };
        Machine::with(file, async |machine| setup.run(machine).await)
    }
}
