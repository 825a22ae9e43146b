//! Reads and writes key files.
//!
//! A key file is named `<public key hash>.key` and contains one line: the secret key in Octez's
//! `encrypted:` format. This module only handles the format. Decrypted keys sign in `memory.rs`.

use std::io;
use std::path::{Path, PathBuf};

use raft_store::disk;
use tezos::sanitize::shell_quote;
use tezos::user_input::trim;
use tezos::{DecryptError, EncryptedSecretKey, PublicKey, PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::error::damaged;
use super::password::Password;
use super::private_file::{self, GROUP_OR_OTHER_ACCESS};
use crate::exit::{Exit, ExitError};
use crate::input;

/// A generous limit, since a key file is about 100 bytes long.
const FILE_BYTES_MAX: usize = 1_024;

pub(super) const EXTENSION: &str = "key";

/// Returns the path where `key` is stored in the key directory `dir`.
pub fn path(dir: &Path, key: &PublicKeyHash) -> PathBuf {
    dir.join(format!("{key}.{EXTENSION}"))
}

/// Returns the public keys of all key files in `dir`, which requires decrypting each of them.
pub fn public_keys(dir: &Path, password: &Password) -> Result<Vec<PublicKey>, ExitError> {
    let mut keys = Vec::new();
    for path in private_file::list(dir, EXTENSION)? {
        let secret = decrypt(&path, &read(&path)?, password)?;
        keys.push(secret.public_key().clone());
    }
    Ok(keys)
}

/// Reads a key file without decrypting it.
///
/// Errors never quote the file, because it might contain a plaintext key.
pub(super) fn read(path: &Path) -> Result<EncryptedSecretKey, ExitError> {
    let bytes = private_file::read(path, GROUP_OR_OTHER_ACCESS, FILE_BYTES_MAX)?;
    let text =
        input::decode_text(&bytes).map_err(|reason| damaged(path, &format!("it {reason}")))?;
    let line = trim(&text);

    if line.starts_with("unencrypted:") {
        let path = shell_quote(path);
        let message = format!(
            "{path} contains an unencrypted secret key; run `quorate key import < {path}`, then \
             securely delete the file"
        );
        return Err(ExitError::new(Exit::Config, message));
    }
    if !line.starts_with("encrypted:") {
        return Err(damaged(path, "it does not start with `encrypted:`"));
    }

    line.parse()
        .map_err(|_parse| damaged(path, "it does not contain a valid encrypted secret key"))
}

/// Decrypts a key that was read from `path`. The path is only used in error messages.
pub(super) fn decrypt(
    path: &Path,
    encrypted: &EncryptedSecretKey,
    password: &Password,
) -> Result<SecretKey, ExitError> {
    password.decrypt_key(encrypted).map_err(|error| match error {
        DecryptError::Password(curve) => {
            let hint = match password.hidden_character_hint() {
                Some(character) => format!(". Note that the password has {character}"),
                None => String::new(),
            };
            let message = format!(
                "the password does not decrypt {} ({curve} key); correct the password, or store \
                 the key again with `quorate key import`{hint}",
                path.display()
            );
            ExitError::new(Exit::Password, message)
        }
        DecryptError::NotAKey(_) => damaged(path, &error.to_string()),
    })
}

/// Writes a key file atomically and returns its path. The process exits if the fsync fails.
///
/// An existing file for the same key is replaced, which is how a key's password is changed.
pub fn write(
    dir: &Path,
    public_key: &PublicKey,
    encrypted: &EncryptedSecretKey,
) -> io::Result<PathBuf> {
    let path = path(dir, &public_key.hash());
    let line = Zeroizing::new(format!("{encrypted}\n"));
    disk::write_atomically(&path, &[line.as_bytes()])?;
    Ok(path)
}
