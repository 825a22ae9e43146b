//! `quorate node`: runs this node.

use std::path::Path;

use node::config::Config;
use node::exit::ExitError;
use node::run;

use crate::Result;
use crate::local::machine::EXIT_CODE;
use crate::local::user;

pub(super) fn run(file: &Path) -> Result<()> {
    // An error in the configuration comes from the node itself. Another owner can be that of a directory
    // whose volume comes late, so systemd tries again.
    if let Ok(config) = Config::load(file) {
        user::become_owner(&config).map_err(|error| ExitError::io(error.what))?;
    }
    run::node(file).map_err(|error| {
        ExitError::new(
            error.exit,
            format!("{error}\n{EXIT_CODE}{}", error.exit.code()),
        )
    })
}
