//! Secret keys in files: one line in octez's `encrypted:` format, named `<hash>.key`.

use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Once;

use raft_store::disk;
use tezos::printed::shell;
use tezos::typed::trim;
use tezos::{DecryptError, EncryptedSecretKey, PublicKey, PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::SignError;
use super::error::damaged;
use super::password::{Password, check_permissions, read_private};
use crate::exit::{Exit, ExitError};
use crate::input;

/// The maximum length of a key file. They have about 100 bytes.
const FILE_BYTES_MAX: usize = 1_024;

/// The extension of key files. Other files in the directory are ignored.
pub(super) const EXTENSION: &str = "key";

/// Decrypts the secret in the file at `path`.
pub(super) fn decrypt(
    path: &Path,
    encrypted: &EncryptedSecretKey,
    password: &Password,
) -> Result<SecretKey, ExitError> {
    password.open(encrypted).map_err(|error| match error {
        DecryptError::Password(curve) => {
            let unseen = password.unseen();
            let unseen = unseen.map_or_else(String::new, |what| format!(". It has {what}"));
            let what = format!(
                "the password does not open {} (a {curve} key); correct it, or restore the file from a \
                 backup{unseen}",
                path.display()
            );
            ExitError::new(Exit::Password, what)
        }
        DecryptError::NotAKey(_) => damaged(path, &error.to_string()),
    })
}

/// Returns the error for a proof of possession with a key that is not on BLS12-381.
pub(super) fn no_proof_of_possession() -> SignError {
    SignError::new("only a tz4 key has a proof of possession")
}

/// Lists the files of a directory that have this extension. Returns an error if the directory cannot be
/// read, or other users can write to it.
pub(super) fn list(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, ExitError> {
    let unreadable = |error: io::Error| {
        let dir = dir.display();
        if error.kind() == io::ErrorKind::NotFound {
            let what = format!(
                "the key directory {dir} does not exist; mount its disk, or create it with `quorate init`"
            );
            return ExitError::new(Exit::Config, what);
        }
        ExitError::new(Exit::Io, format!("cannot read {dir}: {error}"))
    };
    let metadata = std::fs::metadata(dir).map_err(unreadable)?;
    // Whoever can write to the directory can replace the files in it.
    check_permissions(dir, metadata.permissions().mode(), 0o022)?;
    let entries = std::fs::read_dir(dir).map_err(unreadable)?;
    let mut files = entries
        .map(|entry| entry.map(|entry| entry.path()).map_err(unreadable))
        .collect::<Result<Vec<_>, _>>()?;
    files.retain(|path| path.extension().is_some_and(|found| found == extension));
    files.sort();
    Ok(files)
}

/// Returns the public keys of all key files in a directory.
pub fn public_keys(dir: &Path, password: &Password) -> Result<Vec<PublicKey>, ExitError> {
    let open = |path: &PathBuf| Ok(decrypt(path, &read(path)?, password)?.public_key().clone());
    list(dir, EXTENSION)?.iter().map(open).collect()
}

/// Returns the path of a key file.
pub fn path(dir: &Path, key: &PublicKeyHash) -> PathBuf {
    dir.join(format!("{key}.{EXTENSION}"))
}

/// Reads a key file without decrypting the key.
pub(super) fn read(path: &Path) -> Result<EncryptedSecretKey, ExitError> {
    let bytes = read_private(path, 0o077, FILE_BYTES_MAX)?;
    let text = input::text(&bytes).map_err(|what| damaged(path, &format!("it {what}")))?;
    let line = trim(&text);
    if line.starts_with("unencrypted:") {
        let path = shell(path);
        let what = format!(
            "{path} has an unencrypted secret key; run `quorate key import < {path}` and destroy the file"
        );
        return Err(ExitError::new(Exit::Config, what));
    }
    if !line.starts_with("encrypted:") {
        return Err(damaged(path, "it does not start with `encrypted:`"));
    }
    line.parse()
        .map_err(|_parse| damaged(path, "it is not an encrypted secret key in base58check"))
}

/// Writes a key file durably. Replaces the file of the same key, so that its password can change.
///
/// # Errors
/// Returns an error if the file cannot be written. A failed fsync ends the process.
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

static LOCK_WARNING: Once = Once::new();

/// Keeps a secret key out of the swap space (`mlock`). If the kernel does not allow that, the key
/// is used anyway, with a warning.
pub(super) fn lock_memory(secret: &SecretKey) {
    let (start, length) = secret.memory();
    // The pages stay locked until the process ends, because two secrets may share one.
    if let Err(error) = region::lock(start, length).map(ManuallyDrop::new) {
        LOCK_WARNING.call_once(|| {
            tracing::warn!(
                %error,
                "secret keys may be written to the swap space; raise RLIMIT_MEMLOCK (LimitMEMLOCK= in the \
                 systemd unit), or disable swap"
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use tezos::Curve;

    use super::*;

    /// Returns the locked memory of this process in kB.
    fn locked_now() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find(|line| line.starts_with("VmLck:"));
        let number = line.unwrap().split_whitespace().nth(1);
        number.unwrap().parse().unwrap()
    }

    #[test]
    fn a_secret_key_is_in_locked_memory() {
        for curve in Curve::ALL {
            let secret = SecretKey::generate(*curve).unwrap();
            lock_memory(&secret);
            lock_memory(&secret);
        }
        assert!(locked_now() > 0);
    }
}
