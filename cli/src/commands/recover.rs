//! `quorate recover`: the steps of `quorate setup`, restricted to a disaster recovery.

use std::path::{Path, PathBuf};

use super::shared::onboarding::{AddArgs, HostArgs};
use super::shared::path;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::setup::Setup;

#[derive(Debug, clap::Args)]
// Recovered keys keep their policies, including their authorized keys.
#[command(mut_arg("authorized_key", |option| option.hide(true)))]
pub(super) struct RecoverArgs {
    /// Watermark backups, or a directory that contains them. Required if no node has survived
    #[arg(long, conflicts_with = "authorized_key", num_args = 1.., value_name = "FILE", value_parser = path::parser())]
    backup: Vec<PathBuf>,
    #[command(flatten)]
    add: AddArgs,
    #[command(flatten)]
    place: HostArgs,
    /// Send a monitoring ping to this URL once a minute while the cluster is healthy
    #[arg(long, value_name = "URL")]
    heartbeat_url: Option<String>,
}

impl RecoverArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let setup = Setup {
            add: self.add.into(),
            place: self.place.into(),
            heartbeat_url: self.heartbeat_url,
            no_key: false,
            backup: self.backup,
        };
        Machine::with(file, async |machine| setup.recover(machine).await)
    }
}
