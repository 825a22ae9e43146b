//! Finds the password of an encrypted secret: in a file, in the keystore, or by a question.

use std::cell::RefCell;
use std::fs::File;
use std::path::PathBuf;

use node::config::PasswordSource;
use node::exit::{Exit, ExitError};
use node::keys::password::{Password, read_passwords};
use node::peers::invitation::{Code, CodeError};
use tezos::{Curve, DecryptError, EncryptedSecretKey, SecretKey};
use zeroize::Zeroizing;

use super::shares::{FULL_KEY_FILE, UNEXPECTED_SHARE};
use crate::Result;
use crate::local::user;
use crate::ui::{output, prompt};

/// How often to ask for a password.
const TRIES: u32 = 3;

#[derive(Default)]
pub(crate) struct Passwords {
    password_file: Option<PathBuf>,
    /// Whether to prompt instead of trying the keystore's password.
    ask_password: bool,
    /// The password file, until it has been read. It can be a pipe.
    file: RefCell<Option<File>>,
    /// The passwords from the file or the terminal, kept because the next share may use the same one.
    known: RefCell<Vec<Password>>,
}

/// What is encrypted.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum SecretKind {
    Key,
    Share,
    FullKey,
    /// A `whole.key` from version 0.6.0, in Octez's format. Its owner may have chosen a password that looks generated.
    LegacyFullKey,
}

impl SecretKind {
    /// Returns the password for the cipher. That of a whole key opens nothing in octez, or in `quorate key import`.
    pub(crate) fn with(self, password: &[u8]) -> Password {
        let start = if self == Self::FullKey {
            "whole key:"
        } else {
            ""
        };
        Password::new(&Zeroizing::new([start.as_bytes(), password].concat()))
    }
}

impl Passwords {
    /// Opens the password file. Call this before the process becomes another user.
    pub(crate) fn open(password_file: Option<PathBuf>, ask_password: bool) -> Result<Self> {
        let file = password_file.as_deref().map(user::open).transpose()?;
        Ok(Self {
            password_file,
            ask_password,
            file: RefCell::new(file),
            known: RefCell::default(),
        })
    }

    /// Returns the passwords in the file.
    pub(crate) fn read(&self) -> Result<Vec<Password>> {
        let file = self.password_file.as_ref().zip(self.file.take());
        file.map_or_else(
            || Ok(Vec::new()),
            |(path, file)| read_passwords(path, &file),
        )
    }

    /// Adds passwords to try before prompting for one.
    pub(crate) fn add_candidates<'a>(&self, candidates: impl Iterator<Item = &'a str>) {
        if self.password_file.is_some() {
            return;
        }
        self.known
            .borrow_mut()
            .extend(candidates.map(|candidate| Password::new(candidate.as_bytes())));
    }

    /// Decrypts a secret. `own` is the password of the keystore, if it has one.
    pub(crate) fn decrypt(
        &self,
        encrypted: &EncryptedSecretKey,
        own: Option<&PasswordSource>,
        locked: SecretKind,
    ) -> Result<SecretKey> {
        let name = if locked == SecretKind::Share {
            "this share"
        } else {
            "the key"
        };
        let mut known = self.known.borrow_mut();
        known.extend(self.read()?);
        let own = match own.filter(|_| !self.ask_password).map(PasswordSource::read) {
            // A change of the password may have been interrupted after this key.
            Some(own) if self.password_file.is_some() => own.ok(),
            own => own.transpose()?,
        };
        // octez encrypts a key also if the password is empty.
        for password in known.iter().chain(&own).chain([&Password::new(b"")]) {
            if let Some(secret) = open(encrypted, password, locked)? {
                return Ok(secret);
            }
        }
        let wrong =
            |password: &Password| format!("wrong password for {name}{}", why(password, locked));
        let what = match (&self.password_file, known.first()) {
            (Some(path), Some(first)) => {
                let odd = known.iter().find(|it| it.unseen().is_some());
                format!(
                    "{}; correct it in {}, and save it as UTF-8",
                    wrong(odd.unwrap_or(first)),
                    path.display()
                )
            }
            _ if self.ask_password || prompt::has_terminal() => {
                for _ in 0..TRIES {
                    let typed = prompt::password(&format!("password of {name}: "))?;
                    if let Some(secret) = open(encrypted, &typed, locked)? {
                        known.push(typed);
                        return Ok(secret);
                    }
                    output::note(&wrong(&typed));
                }
                format!("run the command again, with the password of {name}")
            }
            _ => match own.as_ref().and_then(Password::unseen) {
                Some(what) => {
                    format!(
                        "the password of the keystore does not open {name}, and has {what}; use `--password-file`"
                    )
                }
                None => format!(
                    "{name} is encrypted, and needs its own password; use `--password-file` or `--ask-password`"
                ),
            },
        };
        Err(ExitError::new(Exit::Password, what))
    }
}

/// Reads a generated password. It is copied by hand, so its label, case and dashes do not matter.
fn code(password: &Password) -> Result<Code, CodeError> {
    str::from_utf8(password.as_bytes())
        .unwrap_or_default()
        .rsplit(':')
        .next()
        .unwrap_or_default()
        .parse()
}

/// Returns `None` if the password is wrong.
fn open(
    encrypted: &EncryptedSecretKey,
    typed: &Password,
    locked: SecretKind,
) -> Result<Option<SecretKey>> {
    let generated =
        code(typed).map(|code| locked.with(Zeroizing::new(code.to_string()).as_bytes()));
    let opened = match generated
        .ok()
        .and_then(|password| password.open(encrypted).ok())
    {
        // A share's secret looks like any other key, so only its generated password gives it away.
        Some(_) if locked == SecretKind::Key && encrypted.curve() == Curve::Bls12_381 => {
            return Err(ExitError::failed(format!(
                "{UNEXPECTED_SHARE}. If it really is a full key, name its file {FULL_KEY_FILE}"
            )));
        }
        Some(secret) => Ok(secret),
        None if locked == SecretKind::FullKey => locked.with(typed.as_bytes()).open(encrypted),
        None => typed.open(encrypted),
    };
    match opened {
        Err(DecryptError::Password(_)) => Ok(None),
        opened => opened
            .map(Some)
            .map_err(|error| ExitError::new(Exit::Password, error)),
    }
}

/// Says what is wrong with a password, as far as it shows that.
fn why(password: &Password, locked: SecretKind) -> String {
    let dashes = password
        .as_bytes()
        .iter()
        .filter(|byte| **byte == b'-')
        .count();
    match code(password) {
        Ok(_) if locked != SecretKind::Key => {
            ": it has no typing error, so it is that of another node or split".to_owned()
        }
        Err(error)
            if locked == SecretKind::Share || locked == SecretKind::FullKey && dashes >= 2 =>
        {
            format!(": it {error}")
        }
        Ok(_) | Err(_) => password
            .unseen()
            .map(|what| format!(": it has {what}"))
            .unwrap_or_default(),
    }
}
