//! Reads a secret key in Octez's format, or a node's shares, from a file or standard input. Secrets
//! never come from arguments, which other users can see.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use node::config::PasswordSource;
use node::exit::{Exit, ExitError};
use node::input;
use node::keys::share_file::{self, ShareFile};
use tezos::sanitize::single_line;
use tezos::{PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::passwords::{Passwords, SecretKind};
use super::secret_text::{self, Secret};
use super::shares::FULL_KEY_FILE;
use crate::Result;
use crate::local::signer_files::list_dir;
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

pub(crate) enum Input {
    FullKey(SecretKey),
    /// Still encrypted, so that they can be checked before anyone is asked for a password.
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
        let paths = match &file {
            Some(dir) if dir.is_dir() => secret_files_in(dir),
            Some(path) => vec![path.clone()],
            None => Vec::new(),
        };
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

    /// Reads a secret key or shares. Errors never quote the input.
    pub(crate) fn read(&self, keystore_password: Option<&PasswordSource>) -> Result<Input> {
        let texts = self.read_texts()?;
        if let [text] = texts.as_slice()
            && !ShareFile::is_recognized(text)
        {
            return self.parse_key(text, keystore_password).map(Input::FullKey);
        }

        texts
            .iter()
            .map(|text| ShareFile::parse(text).map_err(damaged_share))
            .collect::<Result<_>>()
            .map(Input::Shares)
    }

    /// Decrypts a share, and verifies it against the public data of its split.
    pub(crate) fn decrypt_share(
        &self,
        share: &ShareFile,
        keystore_password: Option<&PasswordSource>,
    ) -> Result<SecretKey> {
        let share_file::ShareSecret::Encrypted(encrypted) = &share.secret else {
            return Err(ExitError::failed(
                "this share is sealed by an HSM; use the original file from `quorate key split`",
            ));
        };

        let secret = self
            .passwords
            .decrypt(encrypted, keystore_password, SecretKind::Share)?;
        share.check(&secret).map_err(damaged_share)?;
        Ok(secret)
    }

    /// Extracts one secret key from the text, and decrypts it if necessary.
    pub(crate) fn parse_key(
        &self,
        text: &str,
        keystore_password: Option<&PasswordSource>,
    ) -> Result<SecretKey> {
        let name = self.choose_name(text)?;
        let secret = secret_text::find(text, name.as_deref()).map_err(|error| {
            ExitError::failed(format!("no secret key: {}", single_line(&error)))
        })?;

        let kind = if self
            .file()
            .is_some_and(|file| file.ends_with(FULL_KEY_FILE))
        {
            SecretKind::LegacyFullKey
        } else {
            SecretKind::Key
        };
        match secret {
            Secret::Plain(secret) => Ok(secret),
            Secret::Encrypted(encrypted) => {
                self.passwords.decrypt(&encrypted, keystore_password, kind)
            }
        }
    }

    /// Returns the value of `--name`, or asks for one if the text contains several keys.
    fn choose_name(&self, text: &str) -> Result<Option<String>> {
        let names = secret_text::names(text);
        if self.octez_name.is_some() || names.len() < 2 || !prompt::has_terminal() {
            return Ok(self.octez_name.clone());
        }

        if self.file.is_none()
            && let Some(answer) = typed_ahead(text).find(|answer| names.contains(&(*answer).into()))
        {
            return Ok(Some(answer.to_owned()));
        }
        prompt::read_line(&format!("Which key ({})? ", single_line(&names.join(", ")))).map(Some)
    }

    /// Returns the key with this name in a `secret_keys` file, if there is one.
    pub(crate) fn key_by_alias(&mut self, text: &str, name: &str) -> Result<Option<SecretKey>> {
        if !secret_text::names(text).contains(&name.into()) {
            return Ok(None);
        }

        output::paragraph(&format!("Reading the {name} key."));
        self.octez_name = Some(name.to_owned());
        self.parse_key(text, None).map(Some)
    }

    /// Finds the secret of `key` in a text that may contain several. Passing its `name` avoids
    /// prompts for the other keys' passwords. `advice` is appended to the error if the key isn't
    /// there.
    pub(crate) fn find(
        text: &str,
        name: Option<&str>,
        key: PublicKeyHash,
        password_file: Option<&Path>,
        advice: &str,
    ) -> Result<SecretKey> {
        let names = secret_text::names(text);
        if name.is_some() || names.len() < 2 {
            let secret = secret_text::find(text, name).map_err(ExitError::failed)?;
            return decrypt_expected(secret, key, password_file, advice);
        }

        // Try the unencrypted keys first, since they need no prompt.
        let mut candidates: Vec<_> = names
            .iter()
            .filter_map(|name| Some((name, secret_text::find(text, Some(name)).ok()?)))
            .collect();
        candidates.sort_by_key(|(_, secret)| matches!(secret, Secret::Encrypted(_)));

        let mut failure = ExitError::failed(format!(
            "None of these keys matches. Your baker signs with {key}.{advice}"
        ));
        for (name, secret) in candidates {
            if let Secret::Encrypted(encrypted) = &secret {
                if encrypted.curve() != key.curve() {
                    continue;
                }
                output::paragraph(&format!("  The key {name:?} is encrypted."));
            }

            match decrypt_expected(secret, key, password_file, advice) {
                Ok(secret) => return Ok(secret),
                // A key that we couldn't decrypt may be the right one, so report that error
                // instead.
                Err(error) if error.exit != Exit::Failed => failure = error,
                Err(_mismatch) => {}
            }
        }
        Err(failure)
    }

    /// Reads every opened file or, if there are none, standard input.
    pub(crate) fn read_texts(&self) -> Result<Vec<Zeroizing<String>>> {
        if !self.opened.is_empty() {
            return self
                .opened
                .iter()
                .map(|(path, file)| read_text(path.display(), file))
                .collect();
        }
        if !prompt::has_terminal() {
            return Ok(vec![read_text("standard input", io::stdin())?]);
        }

        let text = prompt::read_pasted_secret(
            "Paste the secret key (input is hidden), then press Enter: ",
            secret_text::is_incomplete,
        )?;
        self.passwords.add_candidates(typed_ahead(&text));
        Ok(vec![text])
    }
}

/// Returns the share files in a directory. If there are none, assumes that it is an Octez wallet.
fn secret_files_in(dir: &Path) -> Vec<PathBuf> {
    let mut shares = list_dir(dir).unwrap_or_default();
    shares.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == share_file::EXTENSION)
    });
    if shares.is_empty() {
        return vec![dir.join("secret_keys")];
    }
    shares
}

fn read_text(source: impl Display, reader: impl io::Read) -> Result<Zeroizing<String>> {
    input::read_bytes(reader, SECRET_BYTES_MAX)
        .and_then(|bytes| input::decode_text(&bytes))
        .map_err(|error| ExitError::io(format!("{source} {error}")))
}

/// Decrypts a secret if necessary, and checks that it belongs to `expected`.
fn decrypt_expected(
    secret: Secret,
    expected: PublicKeyHash,
    password_file: Option<&Path>,
    advice: &str,
) -> Result<SecretKey> {
    let secret = match secret {
        Secret::Plain(secret) => secret,
        Secret::Encrypted(encrypted) => {
            let passwords = Passwords::from_file(password_file.map(Path::to_owned))?;
            passwords.decrypt(&encrypted, None, SecretKind::Key)?
        }
    };

    let actual = secret.public_key().hash();
    if actual != expected {
        return Err(ExitError::failed(format!(
            "This secret key belongs to {actual}. Your baker signs with {expected}.{advice}"
        )));
    }
    Ok(secret)
}

/// Returns the lines that may answer the next two prompts, for the key's name and its password.
///
/// We read a paste to its end so that none of it reaches the shell, which also consumes answers
/// that were typed ahead.
fn typed_ahead(pasted: &str) -> impl Iterator<Item = &str> {
    pasted
        .lines()
        .rev()
        .filter(|answer| !answer.is_empty())
        .take(2)
}

fn damaged_share(reason: impl Display) -> ExitError {
    ExitError::failed(format!(
        "this share is damaged: {reason}; copy its file again"
    ))
}
