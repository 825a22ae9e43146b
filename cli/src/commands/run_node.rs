//! `quorate node`: runs the signer daemon.

use std::path::Path;

use node::config::Config;
use node::exit::ExitError;
use node::run;

use crate::Result;
use crate::local::machine::EXIT_CODE_PREFIX;
use crate::local::user;

pub(super) fn run(config_file: &Path) -> Result<()> {
    // If the configuration is invalid, the node reports that itself. A wrong owner can mean that
    // the data volume isn't mounted yet, so use an exit code that systemd retries.
    if let Ok(config) = Config::load(config_file) {
        user::become_owner(&config).map_err(|error| ExitError::io(error.message))?;
    }

    // Log the exit code, so that `quorate check` can find it on a machine without systemd.
    run::node(config_file).map_err(|error| {
        ExitError::new(
            error.exit,
            format!("{error}\n{EXIT_CODE_PREFIX}{}", error.exit.code()),
        )
    })
}
