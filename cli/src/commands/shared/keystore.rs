//! The options and the output of the commands that store a secret key.

use std::path::{Path, PathBuf};

use hsm::KeyName;
use node::config::Config;
use tezos::PublicKey;

use super::path;
use crate::Result;
use crate::operations::key::full_key;
use crate::operations::key::keystore::{self, KeystoreNumber, Stored};
use crate::operations::key::passwords::Passwords;
use crate::operations::key::secret_input::SecretInput;
use crate::operations::key::share_import::ShareImport;
use crate::operations::parse::copied;
use crate::ui::output;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct KeystoreArg {
    /// Which `[[keystore]]` of the configuration, counted from 1
    #[arg(long, alias = "source", default_value_t = 1, value_name = "N")]
    keystore: usize,
}

impl KeystoreArg {
    pub(in crate::commands) const fn number(&self) -> KeystoreNumber {
        KeystoreNumber(self.keystore)
    }
}

/// The name of a key in an HSM.
#[derive(Clone, Debug, clap::Args)]
pub(in crate::commands) struct NameArgs {
    /// HSM only: label of the key (CKA_LABEL)
    #[arg(long)]
    label: Option<String>,
    /// HSM only: id of the key (CKA_ID) in hexadecimal; 16 random bytes by default
    // Clap takes a vector for several values.
    #[arg(long, value_name = "HEX", value_parser = hexadecimal)]
    id: Option<Box<[u8]>>,
}

fn hexadecimal(text: &str) -> Result<Box<[u8]>, String> {
    match hex::decode(text) {
        Ok(bytes) if !bytes.is_empty() => Ok(bytes.into()),
        Ok(_empty) => Err("an id has at least one byte".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

impl NameArgs {
    pub(in crate::commands) fn key_name(&self) -> KeyName {
        KeyName {
            id: self.id.clone().map(Vec::from),
            label: self.label.clone(),
        }
    }
}

/// Where to read a secret key, and its password.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SecretKeyArgs {
    /// File with the secret key, such as octez's `secret_keys`, or the directory with the shares of this node. Default: standard input
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    file: Option<PathBuf>,
    /// Which key of `secret_keys`, by its name in octez
    #[arg(long = "name", value_name = "NAME")]
    octez_name: Option<String>,
    #[command(flatten)]
    passwords: PasswordArgs,
}

#[derive(Debug, clap::Args)]
struct PasswordArgs {
    /// File with the password of an `encrypted:` key, or with several in lines. Default: the password of the
    /// keystore, or a prompt
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// Ask for the password of an `encrypted:` key
    #[arg(long, conflicts_with = "password_file")]
    ask_password: bool,
}

impl SecretKeyArgs {
    /// Opens the files, which the node's user may be unable to read, and then becomes that user.
    pub(in crate::commands) fn open_and_become_node_user(
        self,
        file: &Path,
    ) -> Result<(SecretInput, Config)> {
        // An invalid configuration takes precedence over a missing file.
        Config::load(file)?;

        let PasswordArgs {
            password_file,
            ask_password,
        } = self.passwords;
        let passwords = Passwords::open(password_file, ask_password)?;
        let secret = SecretInput::open(self.file, self.octez_name, passwords)?;
        if let Some(path) = secret.file() {
            full_key::warn_if_nearby(path);
        }
        Ok((secret, keystore::become_node_user(file)?))
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ShareArgs {
    /// For shares: the public key that signs your baker's requests. Copy it from the baker's machine, not from a node.
    /// Repeat it for each key, because these replace all earlier ones
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = copied::<PublicKey>)]
    authorized_key: Vec<PublicKey>,
}

impl From<ShareArgs> for ShareImport {
    fn from(args: ShareArgs) -> Self {
        Self {
            authorized_key: args.authorized_key,
        }
    }
}

/// Prints what was stored, and makes a running node load it.
pub(in crate::commands) fn report_stored(
    config: &Config,
    stored: &Stored,
    json: bool,
) -> Result<()> {
    if json {
        for (key, _) in &stored.keys {
            output::json(key)?;
        }
    } else {
        for (key, note) in &stored.keys {
            output::line(&format!("{}  {}", key.public_key_hash, key.public_key));
            output::note(note);
        }
        for note in &stored.notes {
            output::note(note);
        }
    }
    keystore::reload(config)
}
