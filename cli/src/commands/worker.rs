//! `quorate worker`: runs a task as the node's user, for the command that started this process.

use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use hsm::KeyName;
use node::config::Config;
use node::exit::ExitError;
use raft_store::data_dir::DataDir;

use crate::Result;
use crate::local::user;
use crate::local::worker::{Task, reply};
use crate::operations::config::check_config;
use crate::operations::key::import::Import;
use crate::operations::key::keystore::{self, KeystoreNumber};
use crate::operations::key::secret_input::SecretInput;
use crate::operations::key::share_import::ShareImport;
use crate::operations::membership::init::{self, Init};
use crate::operations::watermarks::export_disk;
use crate::ui::Prompt;

/// The guard's mirror can be on a NAS that never responds.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn run(config_file: &Path) -> Result<()> {
    match Task::receive()? {
        Task::CheckConfig => reply(check_config(config_file)),
        Task::CreateNode(join) => {
            // The parent command (`setup`, `join` or `recover`) obtains any confirmation that
            // replacing a node needs before it sends this task.
            let options = Init {
                join,
                recreate: true,
                prompt: Prompt::AssumeYes,
            };
            reply(init::run(config_file, options).map(drop))
        }
        Task::ExportDisk => {
            reply(Config::load(config_file).and_then(|config| export_disk(&config.data_dir)))
        }
        Task::ImportKey => reply(import_key(config_file)),
        Task::InspectData => reply(inspect_data(config_file)),
    }
}

fn import_key(config_file: &Path) -> Result<()> {
    let config = keystore::become_node_user(config_file)?;
    let import = Import {
        input: SecretInput::default(),
        share_import: ShareImport::default(),
        // The guided commands always use the first `[[keystore]]`, and numbering starts at 1.
        keystore: KeystoreNumber(1),
        name_in_hsm: KeyName::default(),
    };
    import.run(&config)?;
    keystore::reload(&config)
}

fn inspect_data(config_file: &Path) -> Result<()> {
    let config = Config::load(config_file)?;
    user::become_owner(&config)?;

    let (sender, result) = mpsc::channel();
    thread::spawn(move || {
        let mirror = config.rollback_guard_file.as_deref();
        sender.send(DataDir::inspect(&config.data_dir, mirror)).ok();
    });

    let Ok(inspected) = result.recv_timeout(INSPECTION_TIMEOUT) else {
        return Err(ExitError::io(
            "reading its files hangs; check the volumes of `data_dir` and `rollback_guard_file`",
        ));
    };
    // The usual conversion would add advice, but the parent gives its own.
    inspected.map_err(|error| ExitError::failed(&error).with_cause(error.cause()))
}
