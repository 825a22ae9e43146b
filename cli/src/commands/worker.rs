//! `quorate worker`: runs a task as the node's user, for the command that started this process.

use std::path::Path;

use hsm::KeyName;
use node::config::Config;

use crate::Result;
use crate::local::worker::{Task, reply};
use crate::operations::config::check_config;
use crate::operations::init::{self, Init};
use crate::operations::key::import::Import;
use crate::operations::key::keystore::{self, KeystoreNumber};
use crate::operations::key::secret_input::SecretInput;
use crate::operations::key::share_import::ShareImport;
use crate::operations::watermarks::export_disk;
use crate::ui::Prompt;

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
