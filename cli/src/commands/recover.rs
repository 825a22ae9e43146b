//! `quorate recover`: the steps of `quorate setup`, restricted to a disaster recovery.

use std::path::PathBuf;

use node::exit::ExitError;

use super::keys::Add;
use super::place::Place;
use super::recover::{self, Goal};
use super::setup::Setup;
use crate::local::machine::Machine;

#[derive(Debug, clap::Args)]
// Recovered keys keep their policies, including their authorized keys.
#[command(mut_arg("authorized_key", |option| option.hide(true)))]
pub(in crate::commands) struct Recover {
    /// Watermark backups, or a directory that contains them. Required if no node has survived
    #[arg(long, conflicts_with = "authorized_key", num_args = 1.., value_name = "FILE", value_parser = crate::path_argument::parser())]
    backup: Vec<PathBuf>,
    #[command(flatten)]
    add: Add,
    #[command(flatten)]
    place: Place,
    /// Send a monitoring ping to this URL once a minute while the cluster is healthy
    #[arg(long, value_name = "URL")]
    heartbeat_url: Option<String>,
}

impl Recover {
    pub(in crate::commands) async fn run(self, machine: &Machine) -> Result<(), ExitError> {
        let Self {
            backup,
            add,
            place,
            heartbeat_url,
        } = self;
        let setup = Setup {
            add,
            place,
            heartbeat_url,
            no_key: false,
            backup,
        };

        // Fail before a new machine is asked any questions or given a configuration.
        if !machine.file.exists() && !setup.has_watermarks(machine) {
            return Err(recover::needs_backup());
        }

        setup.run_for(Goal::Recovery, machine).await
    }
}
