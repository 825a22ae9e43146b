//! `quorate node`: runs the signer daemon.

use std::path::Path;

use node::config::Config;
use node::exit::ExitError;
use node::run;

use crate::Result;
use crate::local::{exit_log, user};

pub(super) fn run(config_file: &Path) -> Result<()> {
    // If the configuration is invalid, the node reports that itself. A wrong owner can mean that
    // the data volume isn't mounted yet, so use an exit code that systemd retries.
    if let Ok(config) = Config::load(config_file) {
        user::become_owner(&config).map_err(|error| ExitError::io(error.message))?;
    }

    run::node(config_file).map_err(exit_log::with_trailer)
}
