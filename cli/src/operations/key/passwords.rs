//! Decrypts a secret with a password from a file, from the keystore or from a prompt.
//!
//! The passwords that `quorate key split` generates use the format of an `InvitationCode`, which
//! can detect typos.

use std::cell::RefCell;
use std::fs::File;
use std::path::PathBuf;

use node::config::PasswordSource;
use node::exit::{Exit, ExitError};
use node::keys::password::{Password, read_passwords};
use node::peers::invitation::{CodeError, InvitationCode};
use tezos::{Curve, DecryptError, EncryptedSecretKey, SecretKey};
use zeroize::Zeroizing;

use super::shares::{FULL_KEY_FILE, UNEXPECTED_SHARE};
use crate::Result;
use crate::local::user;
use crate::ui::{output, prompt};

const PROMPT_ATTEMPTS: u32 = 3;

#[derive(Default)]
pub(crate) struct Passwords {
    password_file: Option<PathBuf>,
    /// Whether to prompt instead of trying the keystore's password.
    ask_password: bool,
    /// The password file, until it has been read. It can be a pipe.
    file: RefCell<Option<File>>,
    /// The passwords from the file or the terminal, kept because the next share may use the same
    /// one.
    known: RefCell<Vec<Password>>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum SecretKind {
    Key,
    Share,
    /// The offline key from which `quorate key split` creates shares.
    FullKey,
    /// A `whole.key` that version 0.6.0 wrote, in Octez's format. Its owner may have chosen a
    /// password that looks generated.
    LegacyFullKey,
}

impl SecretKind {
    /// Derives the password that the cipher uses. A full key's gets a prefix, so that neither Octez
    /// nor `quorate key import` can decrypt that key by mistake.
    pub(crate) fn cipher_password(self, password: &[u8]) -> Password {
        let prefix = if self == Self::FullKey {
            "whole key:"
        } else {
            ""
        };
        Password::new(&Zeroizing::new([prefix.as_bytes(), password].concat()))
    }

    const fn noun(self) -> &'static str {
        match self {
            Self::Share => "this share",
            Self::Key | Self::FullKey | Self::LegacyFullKey => "the key",
        }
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

    /// Like [`Self::open`], for a command that has no `--ask-password`.
    pub(crate) fn from_file(password_file: Option<PathBuf>) -> Result<Self> {
        let ask_password = false;
        Self::open(password_file, ask_password)
    }

    /// Consumes the password file and returns its passwords. Later calls return none.
    pub(crate) fn read(&self) -> Result<Vec<Password>> {
        let file = self.file.take();
        match (&self.password_file, file) {
            (Some(path), Some(file)) => read_passwords(path, &file),
            _ => Ok(Vec::new()),
        }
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

    /// Decrypts a secret, and prompts only if none of the available passwords works.
    pub(crate) fn decrypt(
        &self,
        encrypted: &EncryptedSecretKey,
        keystore_password: Option<&PasswordSource>,
        kind: SecretKind,
    ) -> Result<SecretKey> {
        let mut known = self.known.borrow_mut();
        known.extend(self.read()?);
        let keystore_password = self.read_keystore_password(keystore_password)?;

        // Octez encrypts a key even if the password is empty.
        let empty = Password::new(b"");
        for password in known.iter().chain(&keystore_password).chain([&empty]) {
            if let Some(secret) = try_password(encrypted, password, kind)? {
                return Ok(secret);
            }
        }

        if let Some(path) = &self.password_file
            && let Some(first) = known.first()
        {
            let suspect = known
                .iter()
                .find(|password| password.hidden_character_hint().is_some())
                .unwrap_or(first);
            return Err(ExitError::new(
                Exit::Password,
                format!(
                    "{}; correct it in {}, and save the file as UTF-8",
                    describe_wrong_password(suspect, kind),
                    path.display()
                ),
            ));
        }
        if !self.ask_password && !prompt::has_terminal() {
            return Err(password_required(keystore_password.as_ref(), kind));
        }

        decrypt_with_prompt(encrypted, kind, &mut known)
    }

    fn read_keystore_password(&self, source: Option<&PasswordSource>) -> Result<Option<Password>> {
        let Some(source) = source else {
            return Ok(None);
        };
        if self.ask_password {
            return Ok(None);
        }

        // With a password file, this is just a fallback: an interrupted password change may already
        // have re-encrypted the key.
        if self.password_file.is_some() {
            return Ok(source.read().ok());
        }
        Ok(Some(source.read()?))
    }
}

/// Prompts for the password, and adds it to `known` if it is correct.
fn decrypt_with_prompt(
    encrypted: &EncryptedSecretKey,
    kind: SecretKind,
    known: &mut Vec<Password>,
) -> Result<SecretKey> {
    let noun = kind.noun();
    for _ in 0..PROMPT_ATTEMPTS {
        let typed = prompt::password(&format!("Password for {noun}: "))?;
        if let Some(secret) = try_password(encrypted, &typed, kind)? {
            known.push(typed);
            return Ok(secret);
        }
        output::paragraph(&describe_wrong_password(&typed, kind));
    }
    Err(ExitError::new(
        Exit::Password,
        format!("too many wrong passwords for {noun}; run the command again to retry"),
    ))
}

/// Returns `None` if the password is wrong.
fn try_password(
    encrypted: &EncryptedSecretKey,
    password: &Password,
    kind: SecretKind,
) -> Result<Option<SecretKey>> {
    if let Some(secret) = try_as_generated(encrypted, password, kind) {
        // A share's secret looks like any other key, so only its generated password gives it away.
        if kind == SecretKind::Key && encrypted.curve() == Curve::Bls12_381 {
            return Err(ExitError::failed(format!(
                "{UNEXPECTED_SHARE}. If it really is a full key, name its file {FULL_KEY_FILE}"
            )));
        }
        return Ok(Some(secret));
    }

    let decrypted = if kind == SecretKind::FullKey {
        kind.cipher_password(password.as_bytes())
            .decrypt_key(encrypted)
    } else {
        password.decrypt_key(encrypted)
    };
    match decrypted {
        Ok(secret) => Ok(Some(secret)),
        Err(DecryptError::Password(_)) => Ok(None),
        Err(error) => Err(ExitError::new(Exit::Password, error)),
    }
}

fn try_as_generated(
    encrypted: &EncryptedSecretKey,
    password: &Password,
    kind: SecretKind,
) -> Option<SecretKey> {
    let canonical = Zeroizing::new(parse_generated(password).ok()?.to_string());
    kind.cipher_password(canonical.as_bytes())
        .decrypt_key(encrypted)
        .ok()
}

/// Parses a password that `quorate key split` generated. People copy these from paper, so case,
/// dashes and a leading label are ignored.
fn parse_generated(password: &Password) -> Result<InvitationCode, CodeError> {
    str::from_utf8(password.as_bytes())
        .unwrap_or_default()
        .rsplit(':')
        .next()
        .unwrap_or_default()
        .parse()
}

/// Reports a wrong password, along with the likely cause if the password itself suggests one.
fn describe_wrong_password(password: &Password, kind: SecretKind) -> String {
    let dashes = password
        .as_bytes()
        .iter()
        .filter(|byte| **byte == b'-')
        .count();
    // A share's password is always generated, whereas a full key's may have been chosen.
    let looks_generated = dashes >= 2;
    let should_be_generated =
        kind == SecretKind::Share || (kind == SecretKind::FullKey && looks_generated);

    let message = format!("wrong password for {}", kind.noun());
    match parse_generated(password) {
        Ok(_) if kind != SecretKind::Key => {
            format!("{message}: it has no typos, so it belongs to another node or split")
        }
        Err(error) if should_be_generated => format!("{message}: it {error}"),
        Ok(_) | Err(_) => match password.hidden_character_hint() {
            Some(oddity) => format!("{message}: it has {oddity}"),
            None => message,
        },
    }
}

fn password_required(keystore_password: Option<&Password>, kind: SecretKind) -> ExitError {
    let noun = kind.noun();
    let message = match keystore_password.and_then(Password::hidden_character_hint) {
        Some(oddity) => {
            format!(
                "cannot decrypt {noun} with the keystore's password, which has {oddity}; use \
                 `--password-file`"
            )
        }
        None => format!(
            "{noun} is encrypted, and needs its own password; use `--password-file` or \
             `--ask-password`"
        ),
    };
    ExitError::new(Exit::Password, message)
}
