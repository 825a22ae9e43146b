//! Reads a secret key in octez's format from standard input or a file, never from an argument.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use node::config::PasswordSource;
use node::input;
use node::keys::password::{Password, read_passwords};
use node::keys::share_file::{Locked, ShareFile};
use node::peers::invitation::Code;
use tezos::{DecryptError, EncryptedSecretKey, PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::super::{Exit, ExitError};
use super::secret_text::{self, Secret};
use crate::local::output;

/// Where to read a secret key, and its password.
#[derive(Debug, Default, clap::Args)]
pub(in crate::commands) struct SecretInput {
    /// File with the secret key, such as octez's `secret_keys`, or with a share. Default: standard input
    #[arg(long, value_name = "FILE", value_parser = crate::path_argument::parser())]
    file: Option<PathBuf>,
    /// Which key of `secret_keys`, by its name in octez
    #[arg(long = "name", value_name = "NAME")]
    octez_name: Option<String>,
    /// File with the password of an `encrypted:` key, or with several in lines. Default: the password of the
    /// keystore, or a prompt
    #[arg(long, value_name = "FILE", value_parser = crate::path_argument::parser())]
    password_file: Option<PathBuf>,
    /// Ask for the password of an `encrypted:` key
    #[arg(long, conflicts_with = "password_file")]
    ask_password: bool,
    /// The files, opened by the user who typed the command. That of the node may not read them.
    #[arg(skip)]
    opened: Opened,
}

#[derive(Debug, Default)]
struct Opened {
    file: Option<File>,
    password_file: Option<File>,
}

/// How often to ask for a password.
const TRIES: u32 = 3;
/// More than the `secret_keys` of a large baker has.
const SECRET_BYTES_MAX: usize = 256 * 1024;

/// What a command has read.
pub(super) enum Input {
    Key(SecretKey),
    /// It is not decrypted yet.
    Share(Box<ShareFile>),
}

impl SecretInput {
    /// Creates it for a command with other options.
    pub(super) fn of(file: Option<PathBuf>, name: Option<String>, password_file: Option<PathBuf>) -> Self {
        Self { file, octez_name: name, password_file, ..Self::default() }
    }

    pub(super) fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Returns the password in the first line of the password file, if there is one.
    pub(super) fn first_password(&self) -> Result<Option<Password>, ExitError> {
        let file = self.password_file.as_ref().zip(self.opened.password_file.as_ref());
        let passwords = file.map(|(path, file)| read_passwords(path, file)).transpose()?;
        Ok(passwords.into_iter().flatten().next())
    }

    /// Opens the files. Call this before the process becomes another user.
    pub(super) fn open(&mut self) -> Result<(), ExitError> {
        let open = |path: &PathBuf| {
            let file = File::open(path);
            file.map_err(|error| {
                ExitError::io(format!("cannot read {}: {}", path.display(), input::with_advice(&error)))
            })
        };
        if let Some(dir) = self.file.as_mut().filter(|path| path.is_dir()) {
            dir.push("secret_keys");
        }
        self.opened = Opened {
            file: self.file.as_ref().map(open).transpose()?,
            password_file: self.password_file.as_ref().map(open).transpose()?,
        };
        Ok(())
    }

    /// Reads the secret key. `own` is the password of the keystore, if it has one.
    ///
    /// # Errors
    /// Returns an error if this is not a secret key, or the password is wrong. The error never
    /// contains the input.
    pub(super) fn read(&self, own: Option<&PasswordSource>) -> Result<SecretKey, ExitError> {
        self.key_in(&self.text().map_err(ExitError::io)?, own)
    }

    /// Does the same, but also accepts a share.
    pub(super) fn read_any(&self, own: Option<&PasswordSource>) -> Result<Input, ExitError> {
        let text = self.text().map_err(ExitError::io)?;
        if !ShareFile::is_in(&text) {
            return self.key_in(&text, own).map(Input::Key);
        }
        let share = ShareFile::parse(&text).map_err(damaged_share)?;
        Ok(Input::Share(Box::new(share)))
    }

    /// Decrypts a share, and checks that it fits its key.
    pub(super) fn decrypt_share(
        &self,
        share: &ShareFile,
        own: Option<&PasswordSource>,
    ) -> Result<SecretKey, ExitError> {
        let Locked::Encrypted(encrypted) = &share.secret else {
            let what = "this share is sealed by an HSM; use the file that `quorate key split` has written";
            return Err(ExitError::failed(what));
        };
        let secret = self.decrypt(encrypted, own, "this share")?;
        share.check(&secret).map_err(damaged_share)?;
        Ok(secret)
    }

    fn key_in(&self, text: &str, own: Option<&PasswordSource>) -> Result<SecretKey, ExitError> {
        let (mut name, names) = (self.octez_name.clone(), secret_text::names(text));
        if name.is_none() && names.len() > 1 && io::stdin().is_terminal() {
            name = Some(output::ask(&format!("Which key ({})? ", names.join(", ")))?);
        }
        let secret = secret_text::find(text, name.as_deref());
        match secret.map_err(|error| ExitError::failed(format!("no secret key: {error}")))? {
            Secret::Plain(secret) => Ok(secret),
            Secret::Encrypted(encrypted) => self.decrypt(&encrypted, own, "the key"),
        }
    }

    /// Finds one key in a text that may have several. With its `name`, no password of another one is asked for.
    /// `next` ends the error for a wrong key.
    pub(in crate::commands) fn find(
        text: &str,
        name: Option<&str>,
        key: PublicKeyHash,
        password_file: Option<&Path>,
        next: &str,
    ) -> Result<SecretKey, ExitError> {
        let open = |secret: Result<Secret, String>| {
            let secret = match secret.map_err(ExitError::failed)? {
                Secret::Plain(secret) => secret,
                Secret::Encrypted(encrypted) => {
                    let mut input = Self::of(None, None, password_file.map(Path::to_owned));
                    input.open()?;
                    input.decrypt(&encrypted, None, "the key")?
                }
            };
            match secret.public_key().hash() {
                found if found == key => Ok(secret),
                other => {
                    Err(ExitError::failed(format!("This is the key of {other}.\nYour baker signs with {key}.{next}")))
                }
            }
        };
        let names = secret_text::names(text);
        if name.is_some() || names.len() < 2 {
            return open(secret_text::find(text, name));
        }
        let mut all: Vec<_> = names.iter().map(|name| (name, secret_text::find(text, Some(name)))).collect();
        all.sort_by_key(|(_, secret)| matches!(secret, Ok(Secret::Encrypted(_))));
        let mut error = ExitError::failed(format!("It is none of these keys.\nYour baker signs with {key}.{next}"));
        for (name, secret) in all {
            match &secret {
                Ok(Secret::Encrypted(other)) if other.curve() != key.curve() => continue,
                Ok(Secret::Encrypted(_)) => output::note(&format!("  The key {name:?} is encrypted.")),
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

    fn text(&self) -> Result<Zeroizing<String>, String> {
        let (place, bytes) = match (&self.file, &self.opened.file) {
            (Some(path), Some(file)) => {
                let bytes = input::bytes(file, SECRET_BYTES_MAX);
                (path.display().to_string(), bytes)
            }
            _ if io::stdin().is_terminal() => {
                let question = "paste the secret key (it stays hidden), then press Enter: ";
                return pasted(question, false).map_err(|error| format!("the terminal cannot be read: {error}"));
            }
            _ => {
                let bytes = input::bytes(io::stdin(), SECRET_BYTES_MAX);
                ("standard input".to_owned(), bytes)
            }
        };
        let text = bytes.and_then(|bytes| input::text(&bytes));
        text.map_err(|error| format!("{place} {error}"))
    }

    fn decrypt(
        &self,
        encrypted: &EncryptedSecretKey,
        own: Option<&PasswordSource>,
        name: &str,
    ) -> Result<SecretKey, ExitError> {
        // octez encrypts a key also if the password is empty.
        let mut passwords = vec![Password::new(b"")];
        match (&self.password_file, &self.opened.password_file, own) {
            (Some(path), Some(file), _) => {
                passwords.extend(read_passwords(path, file)?);
                // A change of the password may have been interrupted after this key.
                passwords.extend(own.and_then(|own| own.read().ok()));
            }
            (_, _, Some(own)) if !self.ask_password => passwords.push(own.read()?),
            _ => {}
        }
        let mut opened = open_with(encrypted, &passwords);
        let may_ask = self.password_file.is_none() && io::stdin().is_terminal();
        let tries = match may_ask || self.ask_password {
            true => TRIES,
            false => 0,
        };
        for _ in 0..tries {
            if opened.is_ok() {
                break;
            }
            passwords = vec![output::password(&format!("password of {name}: "))?];
            opened = open_with(encrypted, &passwords);
        }
        opened.map_err(|error| {
            let tried = passwords.iter().skip(1);
            let unseen = tried.filter_map(Password::unseen).next();
            let next = match (&self.password_file, unseen) {
                (Some(path), None) => format!("correct the password in {}, and save it as UTF-8", path.display()),
                (Some(path), Some(what)) => {
                    format!("a password in {} has {what}; remove that", path.display())
                }
                (None, _) if tries > 0 => {
                    format!("run the command again, with the password of {name}")
                }
                (None, _) => "use `--password-file` or `--ask-password`".to_owned(),
            };
            let what = match self.password_file {
                None if tries == 0 => "the secret key is encrypted, and needs its own password".to_owned(),
                _ => error.to_string(),
            };
            ExitError::new(Exit::Password, format!("{what}; {next}"))
        })
    }
}

fn damaged_share(what: impl std::fmt::Display) -> ExitError {
    ExitError::failed(format!("this share is damaged: {what}; copy its file again"))
}

/// Returns whether a `secret_keys` has the secret key with this name, and not the address of a signer.
pub(in crate::commands) fn has(text: &str, name: &str) -> bool {
    secret_text::find(text, Some(name)).is_ok()
}

/// Reads all lines of a pasted key. The shell would show the rest, and keep it in its history.
pub(in crate::commands) fn pasted(mut question: &str, may_be_empty: bool) -> io::Result<Zeroizing<String>> {
    let mut text = Zeroizing::new(String::with_capacity(SECRET_BYTES_MAX));
    loop {
        let line = Zeroizing::new(rpassword::prompt_password(question)?);
        text.extend([line.as_str(), "\n"]);
        if line.is_empty() && (may_be_empty || text.len() > 1) || !secret_text::continues(&text) {
            return Ok(text);
        }
        question = "no complete key yet; paste the rest, or press Enter: ";
    }
}

/// Tries several passwords. Returns the last error.
fn open_with(encrypted: &EncryptedSecretKey, passwords: &[Password]) -> Result<SecretKey, DecryptError> {
    let mut opened = Err(DecryptError::Password(encrypted.curve()));
    for password in passwords {
        if opened.is_err() {
            opened = password.open(encrypted);
        }
        // The password of a share is copied by hand, so its case and dashes do not matter.
        let text = str::from_utf8(password.as_bytes()).unwrap_or_default();
        if let (Err(_), Ok(code)) = (&opened, text.parse::<Code>()) {
            opened = Password::new(Zeroizing::new(code.to_string()).as_bytes()).open(encrypted);
        }
    }
    opened
}
