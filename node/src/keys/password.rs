//! Reads passwords and PINs from files, systemd credentials and environment variables.
//!
//! Command-line arguments are deliberately unsupported, because other users can see them.

use std::fmt;
use std::fs::File;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use tezos::user_input::{is_hidden, trim};
use tezos::{DecryptError, EncryptedSecretKey, SecretKey};
use zeroize::Zeroizing;

use super::credential;
use super::private_file::{self, GROUP_OR_OTHER_ACCESS, OTHER_ACCESS, check_permissions};
use crate::config::PasswordSource;
use crate::exit::{Exit, ExitError};
use crate::input;

/// The maximum length of a password, so that a wrong path does not read a whole disk.
const PASSWORD_BYTES_MAX: usize = 4_096;

const UTF_8_BOM: &[u8] = "\u{feff}".as_bytes();

/// A password that is zeroized on drop and redacted in `Debug` output.
pub struct Password {
    bytes: Zeroizing<Vec<u8>>,
    /// The undecoded line, if it differs from `bytes`, for example by a byte order mark. Versions
    /// before 0.3 encrypted keys with this form.
    legacy_bytes: Option<Zeroizing<Vec<u8>>>,
}

impl Password {
    /// Takes the first line of `bytes` as the password. `source` names the input in errors.
    pub fn first_line(bytes: &[u8], source: &str) -> Result<Self, ExitError> {
        let decoded = decode(bytes);
        let line = lines(&decoded).next().unwrap_or_default();
        if line.is_empty() {
            return Err(no_password(format!("{source} is empty")));
        }

        let legacy_bytes = lines(bytes)
            .next()
            .filter(|raw| *raw != line)
            .map(|raw| Zeroizing::new(raw.to_vec()));
        Ok(Self {
            legacy_bytes,
            ..Self::new(line)
        })
    }

    /// Takes each non-empty line of `bytes` as a password, as in Octez's password files.
    pub fn all_lines(bytes: &[u8], source: &str) -> Result<Vec<Self>, ExitError> {
        let decoded = decode(bytes);
        let mut passwords = Vec::new();
        passwords.extend(Self::first_line(bytes, source).ok());
        for line in lines(&decoded).skip(1).filter(|line| !line.is_empty()) {
            passwords.push(Self::new(line));
        }

        if passwords.is_empty() {
            return Err(no_password(format!("{source} is empty")));
        }
        Ok(passwords)
    }

    pub fn new(bytes: &[u8]) -> Self {
        Self {
            bytes: Zeroizing::new(bytes.to_vec()),
            legacy_bytes: None,
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Decrypts `key`, falling back to the legacy form of the password.
    pub fn decrypt_key(&self, key: &EncryptedSecretKey) -> Result<SecretKey, DecryptError> {
        let result = key.decrypt(&self.bytes);
        if result.is_err()
            && let Some(legacy_bytes) = &self.legacy_bytes
        {
            return key.decrypt(legacy_bytes).or(result);
        }
        result
    }

    /// Describes anything in the password that is easy to overlook and probably unintended.
    pub fn hidden_character_hint(&self) -> Option<&'static str> {
        let text = Zeroizing::new(String::from_utf8_lossy(&self.bytes).into_owned());
        let combining_accents = '\u{300}'..='\u{36f}';

        if text.contains(is_hidden) {
            Some("an invisible character")
        } else if text.starts_with(' ') {
            Some("a leading space")
        } else if text.ends_with(' ') {
            Some("a trailing space")
        } else if trim(&text) != text.as_str() {
            // Unlike `str::trim`, this `trim` also strips quotes.
            Some("quotes around it")
        } else if text.contains(char::REPLACEMENT_CHARACTER) {
            Some("a character that is not saved as UTF-8")
        } else if text.contains(|c| combining_accents.contains(&c)) {
            Some("an accent stored as a separate combining character")
        } else if text.starts_with("{\\rtf") {
            Some("RTF formatting codes")
        } else {
            None
        }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl PasswordSource {
    pub fn read(&self) -> Result<Password, ExitError> {
        let bytes = match self {
            Self::File(path) => return read_file(path, GROUP_OR_OTHER_ACCESS),
            Self::Credential(name) => match self.path() {
                // systemd grants access through an ACL, which shows up as group permissions.
                Some(path) => return read_file(&path, OTHER_ACCESS),
                None => credential::loaded(name).map_err(no_password)?,
            },
            Self::Variable(name) => {
                let value = std::env::var_os(name)
                    .ok_or_else(|| no_password(format!("{self} is not set")))?;
                Zeroizing::new(value.into_vec())
            }
        };

        Password::first_line(&bytes, &self.to_string())
    }

    /// Returns the file that contains the password. There is none for an environment variable, or
    /// for a credential outside the systemd service.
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

/// Reads one password per line from a file or pipe that the operator has named.
pub fn read_passwords(path: &Path, file: &File) -> Result<Vec<Password>, ExitError> {
    let name = path.display().to_string();
    let failed = |reason: String| ExitError::io(format!("{name} {reason}"));

    let metadata = file.metadata().map_err(|error| failed(error.to_string()))?;
    if metadata.is_file() {
        check_permissions(path, metadata.permissions().mode(), GROUP_OR_OTHER_ACCESS)?;
    }

    let bytes = input::read_bytes(file, PASSWORD_BYTES_MAX).map_err(failed)?;
    Password::all_lines(&bytes, &name)
}

fn read_file(path: &Path, forbidden: u32) -> Result<Password, ExitError> {
    let bytes = private_file::read(path, forbidden, PASSWORD_BYTES_MAX)?;
    Password::first_line(&bytes, &path.display().to_string())
}

/// Converts text to UTF-8 without a byte order mark. A password can be any bytes, so other input is
/// kept.
///
/// **Invariant:** the result for any input never changes, because keys are encrypted with it.
fn decode(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    // Without a byte order mark, the zero byte of an initial ASCII character gives UTF-16 away.
    let encoding = match bytes {
        [1..=0xff, 0, ..] => UTF_16LE,
        [0, 1..=0xff, ..] => UTF_16BE,
        _ => UTF_8,
    };

    Zeroizing::new(match input::decode_text_as(encoding, bytes) {
        Ok(text) => text.as_bytes().to_vec(),
        Err(_not_text) => bytes.trim_prefix(UTF_8_BOM).to_vec(),
    })
}

/// Splits `bytes` at LF and CRLF line endings.
fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes
        .split(|byte| *byte == b'\n')
        .map(|line| line.trim_suffix(b"\r"))
}

fn no_password(reason: String) -> ExitError {
    ExitError::new(Exit::Password, format!("no password: {reason}"))
}
