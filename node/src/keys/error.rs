//! Errors from loading keys and signing with them. No message ever contains a secret.

use std::path::Path;

use tezos::PublicKeyHash;

use crate::exit::{Cause, Exit, ExitError};

/// A keystore's failure to produce an authorized signature. The high watermark stays raised.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct SignError {
    pub message: String,
    /// Whether the keystore may just be restarting, in which case a retry could succeed.
    pub restarting: bool,
}

impl SignError {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            restarting: false,
        }
    }

    /// Creates the error for a signature that does not match the enrolled key.
    pub fn wrong_signature() -> Self {
        Self::new("the keystore produced an invalid signature, which was not released")
    }

    pub(super) fn no_proof_of_possession() -> Self {
        Self::new("only a tz4 key has a BLS proof of possession")
    }
}

/// Combines `errors` into one with a line for each, or returns `Ok` if there are none.
pub(super) fn join(errors: &[ExitError]) -> Result<(), ExitError> {
    // A wrong password takes precedence, because its exit code keeps systemd from restarting us.
    let Some(decisive) = errors
        .iter()
        .max_by_key(|error| error.exit == Exit::Password)
    else {
        return Ok(());
    };

    let lines: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    Err(ExitError::new(decisive.exit, lines.join("\n")).with_cause(decisive.cause))
}

/// Returns the error for a file with invalid contents, which `reason` must not quote.
pub(super) fn damaged(path: &Path, reason: &str) -> ExitError {
    let message = format!(
        "{} is damaged: {reason}; {}",
        path.display(),
        repair_advice(path)
    );
    ExitError::new(Exit::Damaged, message)
}

/// Returns the error for a JSON file with an unknown format number. These files have no checksum,
/// so the number could also be corrupt.
pub(super) fn newer_format(path: &Path) -> ExitError {
    let message = format!(
        "{} has a newer format than this version reads; reinstall the newer version of Quorate, \
         and keep the file. If no newer version wrote it, it is damaged: {}",
        path.display(),
        repair_advice(path)
    );
    ExitError::new(Exit::Damaged, message).with_cause(Cause::NewerFormat)
}

/// Says how to replace a file that holds a secret. Quorate's own backups contain none.
fn repair_advice(path: &Path) -> &'static str {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("key") => "store the key again with `quorate key import`",
        Some("sealed") => "move it out of the keystore, and run `quorate key seal` again",
        Some("share") => "move it out of the keystore, and import this node's share again",
        _ => "restore it from your own copy",
    }
}

/// Checks that a file is named after the key in it.
pub(super) fn check_file_name(path: &Path, key: &PublicKeyHash) -> Result<(), ExitError> {
    let name = key.to_string();
    if path.file_stem().is_some_and(|stem| *stem == *name) {
        return Ok(());
    }

    let extension = path.extension().unwrap_or_default().display();
    let message = format!(
        "{} contains the key {key}; rename it to {name}.{extension}",
        path.display()
    );
    Err(ExitError::new(Exit::Damaged, message))
}
