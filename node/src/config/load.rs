//! Reads `node.toml` into a [`Config`].

use std::io::ErrorKind;
use std::path::Path;

use rustix::process::geteuid;
use tezos::sanitize::shell_quote;

use super::checker::Checker;
use super::raw::RawConfig;
use super::{Config, DEFAULT_CONFIG_PATH, Diagnostics};
use crate::exit::{Exit, ExitError};
use crate::input::{self, ReadError};

/// The maximum size of a `node.toml`. This is many times the size of the example with all settings.
pub(super) const BYTES_MAX: usize = 256 * 1024;

/// Lower user IDs belong to services such as the node, for which `sudo` is no fix.
const FIRST_LOGIN_UID: u32 = 1000;

impl Config {
    /// Reads and validates a configuration file.
    pub fn load(file: &Path) -> Result<Self, ExitError> {
        if file == Path::new(DEFAULT_CONFIG_PATH) && matches!(file.try_exists(), Ok(false)) {
            return Err(ExitError::new(
                Exit::Config,
                "this host has no node. If you have no cluster yet, run `quorate setup`.",
            ));
        }

        let text =
            input::read_text_file(file, BYTES_MAX).map_err(|error| unreadable(file, &error))?;
        let config =
            Self::parse(&text, file).map_err(|errors| ExitError::new(Exit::Config, errors))?;
        Ok(Self {
            file: file.is_file().then(|| file.to_owned()),
            ..config
        })
    }

    /// Validates `text`, the content of `file`. Relative paths are resolved against that file's
    /// directory.
    pub fn parse(text: &str, file: &Path) -> Result<Self, Diagnostics> {
        let mut checker = Checker::new(text, file)?;
        let raw: RawConfig = checker.read()?;
        let config = raw.validate(text, file, &mut checker);
        checker.finish()?;
        Ok(config)
    }
}

fn unreadable(file: &Path, error: &ReadError) -> ExitError {
    let advice = match error.io_kind() {
        Some(ErrorKind::NotFound) => {
            "run this command on a node, or choose another file with `--config`".to_owned()
        }
        Some(ErrorKind::PermissionDenied) if geteuid().as_raw() >= FIRST_LOGIN_UID => {
            return ExitError::needs_root();
        }
        Some(ErrorKind::PermissionDenied) => format!(
            "use `sudo`. If the node's user cannot read it, run `chgrp quorate {0}` and `chmod g+r \
             {0}`, and give that user access to the directory",
            shell_quote(file)
        ),
        _ => "choose another file with `--config`".to_owned(),
    };
    ExitError::new(Exit::Config, format!("the configuration {error}; {advice}"))
}
