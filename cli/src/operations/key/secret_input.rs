//! Reads a secret key in octez's format from standard input or a file, never from an argument.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use node::config::PasswordSource;
use node::exit::{Exit, ExitError};
use node::input;
use node::keys::share_file::{self, ShareFile};
use tezos::printed::line;
use tezos::{PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::passwords::{Passwords, SecretKind};
use super::secret_text::{self, Secret};
use super::shares::FULL_KEY_FILE;
use crate::Result;
use crate::local::user::open;
use crate::ui::terminal::SECRET_BYTES_MAX;
use crate::ui::{output, prompt};

/// Where to read a secret key and its password. The default is standard input.
#[derive(Default)]
pub(crate) struct SecretInput {
    file: Option<PathBuf>,
    octez_name: Option<String>,
    pub(crate) passwords: Passwords,
    opened: Vec<(PathBuf, File)>,
}

/// What a command has read.
pub(crate) enum Input {
    Key(SecretKey),
    /// They are not decrypted yet.
    Shares(Vec<ShareFile>),
}

impl SecretInput {
    pub(crate) fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Opens the files. Call this before the process becomes another user.
    pub(crate) fn open(
        file: Option<PathBuf>,
        octez_name: Option<String>,
        passwords: Passwords,
    ) -> Result<Self> {
        let mut paths = Vec::from_iter(file.clone());
        if let Some(dir) = file.as_ref().filter(|path| path.is_dir()) {
            paths = fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|file| file.path())
                .collect();
            paths.retain(|path| {
                path.extension()
                    .is_some_and(|it| it == share_file::EXTENSION)
            });
            paths.sort();
            if paths.is_empty() {
                paths.push(dir.join("secret_keys"));
            }
        }
        let opened = paths
            .into_iter()
            .map(|path| open(&path).map(|file| (path, file)))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            file,
            octez_name,
            passwords,
            opened,
        })
    }

    /// Reads a secret key or shares. `own` is the password of the keystore, if it has one.
    ///
    /// # Errors
    /// Returns an error if it is neither, or the password is wrong. The error never contains the input.
    pub(crate) fn read(&self, own: Option<&PasswordSource>) -> Result<Input> {
        match self.texts()?.as_slice() {
            [text] if !ShareFile::is_in(text) => self.key_in(text, own).map(Input::Key),
            texts => texts
                .iter()
                .map(|it| ShareFile::parse(it).map_err(damaged_share))
                .collect::<Result<_, _>>()
                .map(Input::Shares),
        }
    }

    /// Decrypts a share, and checks that it fits its key.
    pub(crate) fn decrypt_share(
        &self,
        share: &ShareFile,
        own: Option<&PasswordSource>,
    ) -> Result<SecretKey> {
        let share_file::Locked::Encrypted(encrypted) = &share.secret else {
            let what =
                "this share is sealed by an HSM; use the file that `quorate key split` has written";
            return Err(ExitError::failed(what));
        };
        let secret = self.passwords.decrypt(encrypted, own, SecretKind::Share)?;
        share.check(&secret).map_err(damaged_share)?;
        Ok(secret)
    }

    pub(crate) fn key_in(&self, text: &str, own: Option<&PasswordSource>) -> Result<SecretKey> {
        let (mut name, names) = (self.octez_name.clone(), secret_text::names(text));
        if name.is_none() && names.len() > 1 && prompt::has_terminal() {
            let answer = typed_ahead(text)
                .find(|answer| self.file.is_none() && names.contains(&(*answer).into()));
            name = Some(match answer {
                Some(answer) => answer.to_owned(),
                None => prompt::read_line(&format!("Which key ({})? ", line(&names.join(", "))))?,
            });
        }
        let secret = secret_text::find(text, name.as_deref());
        match secret
            .map_err(|error| ExitError::failed(format!("no secret key: {}", line(&error))))?
        {
            Secret::Plain(secret) => Ok(secret),
            Secret::Encrypted(encrypted) => {
                let is_whole_key = self
                    .file
                    .as_ref()
                    .is_some_and(|file| file.ends_with(FULL_KEY_FILE));
                self.passwords.decrypt(
                    &encrypted,
                    own,
                    if is_whole_key {
                        SecretKind::LegacyFullKey
                    } else {
                        SecretKind::Key
                    },
                )
            }
        }
    }

    /// Returns the key with this name in a `secret_keys` file, if there is one.
    pub(crate) fn named(
        text: &str,
        name: &str,
        password_file: Option<&Path>,
    ) -> Result<Option<SecretKey>> {
        if !secret_text::names(text).contains(&name.into()) {
            return Ok(None);
        }
        output::note(&format!("Reading the {name} key."));
        let passwords = Passwords::open(password_file.map(Path::to_owned), false)?;
        let input = Self::open(None, Some(name.to_owned()), passwords)?;
        input.key_in(text, None).map(Some)
    }

    /// Finds one key in a text that may have several. With its `name`, no password of another one is asked for.
    /// `next` ends the error for a wrong key.
    pub(crate) fn find(
        text: &str,
        name: Option<&str>,
        key: PublicKeyHash,
        password_file: Option<&Path>,
        next: &str,
    ) -> Result<SecretKey> {
        let open = |secret: Result<Secret, String>| {
            let secret = match secret.map_err(ExitError::failed)? {
                Secret::Plain(secret) => secret,
                Secret::Encrypted(encrypted) => {
                    let passwords = Passwords::open(password_file.map(Path::to_owned), false)?;
                    passwords.decrypt(&encrypted, None, SecretKind::Key)?
                }
            };
            match secret.public_key().hash() {
                found if found == key => Ok(secret),
                other => Err(ExitError::failed(format!(
                    "This is the key of {other}.\nYour baker signs with {key}.{next}"
                ))),
            }
        };
        let names = secret_text::names(text);
        if name.is_some() || names.len() < 2 {
            return open(secret_text::find(text, name));
        }
        let mut all: Vec<_> = names
            .iter()
            .map(|name| (name, secret_text::find(text, Some(name))))
            .collect();
        all.sort_by_key(|(_, secret)| matches!(secret, Ok(Secret::Encrypted(_))));
        let mut error = ExitError::failed(format!(
            "It is none of these keys.\nYour baker signs with {key}.{next}"
        ));
        for (name, secret) in all {
            match &secret {
                Ok(Secret::Encrypted(other)) if other.curve() != key.curve() => continue,
                Ok(Secret::Encrypted(_)) => {
                    output::note(&format!("  The key {name:?} is encrypted."))
                }
                Ok(Secret::Plain(_)) | Err(_) => {}
            }
            match open(secret) {
                Ok(secret) => return Ok(secret),
                Err(locked) if locked.exit != Exit::Failed => error = locked,
                Err(_other) => {}
            }
        }
        Err(error)
    }

    /// Returns the text of each file, or that of standard input.
    pub(crate) fn texts(&self) -> Result<Vec<Zeroizing<String>>> {
        let read = |place: &dyn std::fmt::Display, from: &mut dyn io::Read| {
            let text = input::bytes(from, SECRET_BYTES_MAX).and_then(|bytes| input::text(&bytes));
            text.map_err(|error| ExitError::io(format!("{place} {error}")))
        };
        match self.opened.as_slice() {
            [] if prompt::has_terminal() => {
                let prompt = "paste the secret key (it stays hidden), then press Enter: ";
                let text = prompt::pasted(prompt, secret_text::continues)?;
                self.passwords.add_candidates(typed_ahead(&text));
                Ok(vec![text])
            }
            [] => Ok(vec![read(&"standard input", &mut io::stdin())?]),
            files => files
                .iter()
                .map(|(path, file)| read(&path.display(), &mut &*file))
                .collect(),
        }
    }
}

/// Returns the lines that may answer the next two prompts, for the key's name and its password.
///
/// We read a paste to its end so that none of it reaches the shell, which also consumes answers that were typed ahead.
fn typed_ahead(pasted: &str) -> impl Iterator<Item = &str> {
    pasted
        .lines()
        .rev()
        .filter(|answer| !answer.is_empty())
        .take(2)
}

fn damaged_share(what: impl std::fmt::Display) -> ExitError {
    ExitError::failed(format!(
        "this share is damaged: {what}; copy its file again"
    ))
}
