//! Errors of secret keys. None of the texts has a secret in it.

use std::path::Path;

use tezos::PublicKeyHash;

use crate::exit::{Exit, ExitError};

/// Why a key did not sign a message that it was allowed to sign. The high watermark stays.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{what}")]
pub struct SignError {
    /// What is wrong.
    pub what: String,
    /// Whether the keystore worked a moment ago, so it may be restarting.
    pub restarting: bool,
}

impl SignError {
    /// Creates an error of a keystore that is not restarting.
    pub fn new(what: impl Into<String>) -> Self {
        let what = what.into();
        Self {
            what,
            restarting: false,
        }
    }

    /// Creates the error for a signature that does not match the enrolled key.
    pub fn wrong_signature() -> Self {
        Self::new("the keystore made an invalid signature, which was not released")
    }
}

/// Joins the errors of several files into one. A wrong password decides the exit code, so that
/// systemd does not start the node again.
pub(super) fn join(errors: &[ExitError]) -> Result<(), ExitError> {
    let exits = errors.iter().map(|error| error.exit);
    let Some(exit) = exits.max_by_key(|exit| *exit == Exit::Password) else {
        return Ok(());
    };
    let lines: Vec<&str> = errors.iter().map(|error| error.what.as_str()).collect();
    Err(ExitError::new(exit, lines.join("\n")))
}

/// Returns the error for a file with invalid content. `what` never repeats the content.
pub(super) fn damaged(path: &Path, what: &str) -> ExitError {
    let path = path.display();
    let what = format!("{path} is damaged: {what}; restore it from a backup");
    ExitError::new(Exit::Damaged, what)
}

/// Checks that a file is named after the key in it.
pub(super) fn check_file_name(path: &Path, key: &PublicKeyHash) -> Result<(), ExitError> {
    let name = key.to_string();
    if path.file_stem().is_some_and(|stem| *stem == *name) {
        return Ok(());
    }
    let extension = path.extension().unwrap_or_default().display();
    let what = format!(
        "{} has the key {key}; rename it to {name}.{extension}",
        path.display()
    );
    Err(ExitError::new(Exit::Damaged, what))
}
