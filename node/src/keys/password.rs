//! Passwords and PINs, from a file, a systemd credential or an environment variable. Never from an
//! argument.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use tezos::printed::shell;
use tezos::typed::{is_hidden, trim};
use tezos::{DecryptError, EncryptedSecretKey, SecretKey};
use zeroize::Zeroizing;

use super::credential;
use super::error::damaged;
use crate::config::PasswordSource;
use crate::exit::{Exit, ExitError};
use crate::input;

/// The maximum length of a password, so that a wrong path does not read a whole disk.
const PASSWORD_BYTES_MAX: usize = 4_096;

/// A password. It is cleared on drop, and never printed.
pub struct Password {
    bytes: Zeroizing<Vec<u8>>,
    /// How versions before 0.3 read the same line: with a byte order mark, for example. They have
    /// encrypted keys with it.
    legacy_bytes: Option<Zeroizing<Vec<u8>>>,
}

impl Password {
    /// Creates a password from the first line of `bytes`. The error names the `source`.
    pub fn first_line(bytes: &[u8], source: &str) -> Result<Self, ExitError> {
        let decoded = decode(bytes);
        let line = lines(&decoded).next().unwrap_or_default();
        let legacy_bytes = lines(bytes)
            .next()
            .filter(|legacy_bytes| *legacy_bytes != line);
        match line.is_empty() {
            true => Err(no_password(format!("{source} is empty"))),
            false => Ok(Self {
                legacy_bytes: legacy_bytes
                    .map(|legacy_bytes| Zeroizing::new(legacy_bytes.to_vec())),
                ..Self::new(line)
            }),
        }
    }

    /// Creates a password from each line of `bytes`, as octez does. Empty lines are left out.
    pub fn all_lines(bytes: &[u8], source: &str) -> Result<Vec<Self>, ExitError> {
        let decoded = decode(bytes);
        let others = lines(&decoded).skip(1).filter(|line| !line.is_empty());
        let first = Self::first_line(bytes, source).into_iter();
        let passwords: Vec<Self> = first.chain(others.map(Self::new)).collect();
        match passwords.is_empty() {
            true => Err(no_password(format!("{source} is empty"))),
            false => Ok(passwords),
        }
    }

    /// Creates a password.
    pub fn new(bytes: &[u8]) -> Self {
        Self {
            bytes: Zeroizing::new(bytes.to_vec()),
            legacy_bytes: None,
        }
    }

    /// Returns the bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Decrypts a key.
    pub fn open(&self, key: &EncryptedSecretKey) -> Result<SecretKey, DecryptError> {
        let opened = key.decrypt(&self.bytes);
        match (&self.legacy_bytes, &opened) {
            (Some(legacy_bytes), Err(_)) => key.decrypt(legacy_bytes).or(opened),
            (Some(_) | None, _) => opened,
        }
    }

    /// Says what people may not see in this password, if there is anything.
    pub fn unseen(&self) -> Option<&'static str> {
        let text = String::from_utf8_lossy(&self.bytes);
        let text = Zeroizing::new(text.into_owned());
        match () {
            () if text.contains(is_hidden) => Some("a character that no editor shows"),
            () if text.starts_with(' ') => Some("a space at its start"),
            () if text.ends_with(' ') => Some("a space at its end"),
            () if trim(&text) != text.as_str() => Some("quotes around it"),
            () if text.contains('\u{fffd}') => Some("a letter that is not saved as UTF-8"),
            () if text.contains(|c| ('\u{300}'..='\u{36f}').contains(&c)) => {
                Some("an accent that is saved apart from its letter")
            }
            () if text.starts_with("{\\rtf") => Some("the codes of an RTF file"),
            () => None,
        }
    }
}

/// Converts a saved text. A password may have any bytes, also those that start a compressed file.
fn decode(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    input::decode(bytes).unwrap_or_else(|_no_text| Zeroizing::new(bytes.to_vec()))
}

/// Returns the lines, which may end as on Windows.
fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = bytes.split(|byte| *byte == b'\n');
    lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line))
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

fn no_password(what: String) -> ExitError {
    ExitError::new(Exit::Password, format!("no password: {what}"))
}

impl PasswordSource {
    /// Reads the password.
    pub fn read(&self) -> Result<Password, ExitError> {
        let (path, forbidden) = match self {
            Self::File(path) => (path.clone(), 0o077),
            Self::Credential(name) => {
                let Some(path) = self.path() else {
                    let bytes = credential::loaded(name).map_err(no_password)?;
                    return Password::first_line(&bytes, &self.to_string());
                };
                // systemd gives the user access with an ACL, which shows as bits of the group.
                (path, 0o007)
            }
            Self::Variable(name) => {
                let value = std::env::var_os(name);
                let value = value.ok_or_else(|| no_password(format!("{self} is not set")))?;
                return Password::first_line(&Zeroizing::new(value.into_vec()), &self.to_string());
            }
        };
        let bytes = read_private(&path, forbidden, PASSWORD_BYTES_MAX)?;
        Password::first_line(&bytes, &path.display().to_string())
    }

    /// Returns the file with the password. Variables, and credentials without systemd, have none.
    pub fn path(&self) -> Option<PathBuf> {
        match self {
            Self::File(path) => Some(path.clone()),
            Self::Credential(name) => {
                let dir = std::env::var_os("CREDENTIALS_DIRECTORY")?;
                Some(PathBuf::from(dir).join(name))
            }
            Self::Variable(_) => None,
        }
    }
}

/// Reads a small secret file, after checking its permissions. `forbidden` are permission bits.
///
/// It checks the open file, so the file cannot be replaced between the check and the reading.
pub(super) fn read_private(
    path: &Path,
    forbidden: u32,
    bytes_max: usize,
) -> Result<Zeroizing<Vec<u8>>, ExitError> {
    let unreadable = |error| {
        let path = path.display();
        ExitError::io(format!(
            "cannot read {path}: {error}; check that its disk is mounted, and who may read it"
        ))
    };
    // Non-blocking, because opening a pipe would wait for a writer.
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)
        .map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    check_permissions(path, metadata.permissions().mode(), forbidden)?;
    if !metadata.is_file() {
        return Err(damaged(path, "it is not a file"));
    }
    input::bytes(file, bytes_max).map_err(|what| damaged(path, &format!("it {what}")))
}

/// Reads the passwords in a file that the operator named, which may be a pipe: one in each line.
pub fn read_passwords(path: &Path, file: &File) -> Result<Vec<Password>, ExitError> {
    let name = path.display().to_string();
    let failed = |what: String| ExitError::io(format!("{name} {what}"));
    let mode = file.metadata().map_err(|error| failed(error.to_string()))?;
    if mode.is_file() {
        check_permissions(path, mode.permissions().mode(), 0o077)?;
    }
    let bytes = input::bytes(file, PASSWORD_BYTES_MAX).map_err(failed)?;
    Password::all_lines(&bytes, &name)
}

/// Checks that a file or directory has none of the `forbidden` permission bits.
pub(super) fn check_permissions(path: &Path, mode: u32, forbidden: u32) -> Result<(), ExitError> {
    if mode & forbidden == 0 {
        return Ok(());
    }
    let (path, mode) = (shell(path), mode & 0o7777);
    let what =
        format!("other users can access {path} (mode {mode:04o}); run `chmod go-rwx {path}`");
    Err(ExitError::new(Exit::Config, what))
}
