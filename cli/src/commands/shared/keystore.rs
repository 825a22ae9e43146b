//! The options and the output of the commands that store a secret key.

use std::path::{Path, PathBuf};

use hsm::KeyName;
use node::config::Config;
use tezos::PublicKey;

use super::path;
use crate::Result;
use crate::operations::key::full_key;
use crate::operations::key::keystore::{self, KeystoreNumber, StoredSecrets};
use crate::operations::key::parse::pasted_value;
use crate::operations::key::passwords::Passwords;
use crate::operations::key::secret_input::SecretInput;
use crate::operations::key::share_import::ShareImport;
use crate::ui::output;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct KeystoreArg {
    /// Position of the `[[keystore]]` in node.toml, starting at 1
    #[arg(long, default_value_t = 1, value_name = "N")]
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
    /// Key label in the HSM (CKA_LABEL)
    #[arg(long)]
    label: Option<String>,
    /// Key ID in the HSM (CKA_ID), in hexadecimal. Default: 16 random bytes
    // Not a `Vec`, which clap would treat as a repeatable option.
    #[arg(long, value_name = "HEX", value_parser = parse_key_id)]
    id: Option<Box<[u8]>>,
}

fn parse_key_id(text: &str) -> Result<Box<[u8]>, String> {
    match hex::decode(text) {
        Ok(bytes) if !bytes.is_empty() => Ok(bytes.into()),
        Ok(_empty) => Err("the ID cannot be empty".to_owned()),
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
    /// Secret key file, such as Octez's `secret_keys`, or a directory with this node's shares.
    /// Default: standard input
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    file: Option<PathBuf>,
    /// Octez alias of the key, if `secret_keys` contains several
    #[arg(long = "name", value_name = "NAME")]
    octez_name: Option<String>,
    #[command(flatten)]
    passwords: PasswordArgs,
}

#[derive(Debug, clap::Args)]
struct PasswordArgs {
    /// File with passwords to try on an encrypted key, one per line. Default: the keystore's
    /// password, then a prompt
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// Prompt for the password of an encrypted key
    #[arg(long, conflicts_with = "password_file")]
    ask_password: bool,
}

impl SecretKeyArgs {
    /// Opens the files, which the node's user may be unable to read, and then becomes that user.
    pub(in crate::commands) fn open_and_become_node_user(
        self,
        config_file: &Path,
    ) -> Result<(SecretInput, Config)> {
        // An invalid configuration takes precedence over a missing file.
        Config::load(config_file)?;

        let PasswordArgs {
            password_file,
            ask_password,
        } = self.passwords;
        let passwords = Passwords::open(password_file, ask_password)?;
        let secret = SecretInput::open(self.file, self.octez_name, passwords)?;
        if let Some(path) = secret.file() {
            full_key::warn_if_nearby(path);
        }
        Ok((secret, keystore::become_node_user(config_file)?))
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ShareArgs {
    /// Public key that authenticates your baker's requests (shares only)
    ///
    /// Copy it from the baker host, because a compromised node could give you its own key. This
    /// option replaces the current list, so repeat it for every key.
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = pasted_value::<PublicKey>)]
    authorized_key: Vec<PublicKey>,
}

impl From<ShareArgs> for ShareImport {
    fn from(args: ShareArgs) -> Self {
        Self {
            authorized_keys: args.authorized_key,
        }
    }
}

/// Prints what was stored, and makes a running node load it.
pub(in crate::commands) fn report_stored(
    config: &Config,
    stored: &StoredSecrets,
    json: bool,
) -> Result<()> {
    if json {
        for (key, _) in &stored.keys {
            output::json(key)?;
        }
    } else {
        for (key, note) in &stored.keys {
            output::line(&format!("{}  {}", key.public_key_hash, key.public_key));
            output::paragraph(note);
        }
        for note in &stored.notes {
            output::paragraph(note);
        }
    }
    keystore::reload(config)
}
