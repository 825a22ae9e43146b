//! Makes a baker's secret keys available to this node, by importing them from files or the
//! terminal, or by connecting to an HSM or a hardware signer.

use std::path::{Path, PathBuf};

use node::exit::ExitError;
use node::input::{self, CONFIG_BYTES_MAX};
use status::manual;
use tezos::{PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::baker::Baker;
use super::device::{self, SignerChoice};
use super::hsm;
use crate::Result;
use crate::local::machine::Machine;
use crate::local::wallets::Wallet;
use crate::local::worker::Task;
use crate::operations::key::secret_input::SecretInput;
use crate::operations::key::secret_text::is_incomplete;
use crate::ui::prompt::{self, remark};
use crate::ui::{Prompt, output};

/// Where to look for secret keys before asking for them.
pub(crate) struct KeySources {
    pub(crate) secret_key_files: Vec<PathBuf>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) signer: Option<SignerChoice>,
}

/// The keys of the backup that is being recovered, if there is one.
#[derive(Default)]
pub(crate) struct BackupKeys {
    pub(crate) enabled: Vec<PublicKeyHash>,
    /// The baker's keys that stay disabled. They are stored only if an option supplies them.
    pub(crate) disabled: Vec<PublicKeyHash>,
}

/// Why a key is wanted. The operator can skip any key that isn't active.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Need {
    Active,
    /// The baker switches to the key in a future cycle.
    Pending,
    /// The key appears only in the backup that is being recovered.
    InBackup,
    /// The key stays disabled after the recovery.
    Disabled,
}

impl KeySources {
    /// Obtains each of the baker's keys and `backup_keys` that this node lacks. Keys that the
    /// operator skips are removed from `baker`.
    ///
    /// The sources that need no question come first: `--signer`, the node's own keystores, and then
    /// `--secret-key-file`. A resumed run therefore never asks for a key that it has stored.
    pub(crate) async fn store(
        &self,
        machine: &Machine,
        baker: &mut Baker,
        backup_keys: &BackupKeys,
        prompt: Prompt,
    ) -> Result<()> {
        let files = self
            .secret_key_files
            .iter()
            .map(|path| read_secret_keys(&secret_keys_path(path)))
            .collect::<Result<Vec<_>>>()?;
        let wanted = wanted_keys(baker, backup_keys);
        let hashes: Vec<_> = wanted.iter().map(|(hash, _)| *hash).collect();

        self.connect_signer(machine, &hashes, prompt).await?;

        for (index, (hash, need)) in wanted.into_iter().enumerate() {
            let is_loaded = try_load(machine, hash).await?;
            if is_loaded {
                continue;
            }

            if let Some(secret) = self.find_in_files(&files, hash, need)? {
                import(machine, &secret)?;
                continue;
            }

            let is_skipped = offer_to_skip(hash, need)?;
            if is_skipped {
                baker.keys.retain(|key| key.hash != hash);
                continue;
            }
            if !prompt::has_terminal() {
                return Err(self.not_found(hash));
            }

            let label = if hashes == [baker.address] {
                "Your baker's secret key".to_owned()
            } else {
                format!("The secret key of {hash}")
            };
            let remaining = hashes.get(index..).unwrap_or_default();
            self.ask(machine, hash, remaining, &label).await?;
        }
        Ok(())
    }

    /// Applies `--signer`, if it was given.
    async fn connect_signer(
        &self,
        machine: &Machine,
        keys: &[PublicKeyHash],
        prompt: Prompt,
    ) -> Result<()> {
        match &self.signer {
            Some(SignerChoice::Upstream(address)) => {
                device::connect(machine, address, keys, prompt).await?
            }
            Some(SignerChoice::VotingOnly) if !keys.is_empty() => {
                return Err(ExitError::failed(
                    "a voting-only node cannot add keys. Run this on a machine with a device.",
                ));
            }
            Some(SignerChoice::VotingOnly) | None => {}
        }
        Ok(())
    }

    /// Searches the contents of each `--secret-key-file`. Files that lack the key are an error only
    /// if it is active, because the baker can work without the other keys for now.
    fn find_in_files(
        &self,
        files: &[Zeroizing<String>],
        key: PublicKeyHash,
        need: Need,
    ) -> Result<Option<SecretKey>> {
        // Take the first match, or else the last file's error.
        let found = files
            .iter()
            .map(|text| self.find(text, None, key))
            .reduce(Result::or);
        match found {
            Some(Ok(secret)) => Ok(Some(secret)),
            Some(Err(error)) if need == Need::Active => Err(ExitError::new(
                error.exit,
                format!("--secret-key-file: {error}"),
            )),
            Some(Err(_)) | None => Ok(None),
        }
    }

    fn find(&self, text: &str, alias: Option<&str>, key: PublicKeyHash) -> Result<SecretKey> {
        SecretInput::find(text, alias, key, self.password_file.as_deref(), "")
    }

    fn not_found(&self, key: PublicKeyHash) -> ExitError {
        if self.signer.is_none() {
            return prompt::missing_options_error("--secret-key-file FILE");
        }
        ExitError::failed(format!(
            "that signer does not have {key}. Unlock it there, and try again."
        ))
    }

    /// Asks for one key until the node has it. A device is set up for all `remaining` keys at once,
    /// starting with this one.
    async fn ask(
        &self,
        machine: &Machine,
        key: PublicKeyHash,
        remaining: &[PublicKeyHash],
        label: &str,
    ) -> Result<()> {
        if let Some(secret) = self.offer_wallets(key, label)? {
            return import(machine, &secret);
        }
        if device::find(machine, key)?.is_some() {
            let is_loaded = offer_device(machine, key, remaining).await?;
            if is_loaded {
                return Ok(());
            }
        }

        output::paragraph(
            "\nPaste the secret key, or press Enter if it is in a hardware signer or an HSM.",
        );
        loop {
            let text = prompt::read_pasted_secret(&format!("{label} (hidden): "), |text| {
                !text.trim().is_empty() && is_incomplete(text)
            })?;
            if text.trim().is_empty() {
                let is_loaded =
                    offer_device(machine, key, remaining).await? || offer_hsm(machine, key).await?;
                if is_loaded {
                    return Ok(());
                }
                continue;
            }

            let advice = "\nPaste that key, or press Ctrl-C and choose another baker with --baker.";
            match SecretInput::find(&text, None, key, self.password_file.as_deref(), advice) {
                Ok(secret) => return import(machine, &secret),
                Err(error) => remark(&error.message),
            }
        }
    }

    /// Offers to read the key from each local Octez wallet that contains it.
    fn offer_wallets(&self, key: PublicKeyHash, label: &str) -> Result<Option<SecretKey>> {
        for wallet in Wallet::discover() {
            let Some(alias) = wallet.secret_key_alias(key) else {
                continue;
            };
            let Some(text) = wallet.read_file("secret_keys") else {
                continue;
            };

            let question = format!("{label} is in {}. Use it?", wallet.dir.display());
            if Prompt::interactive_only().ask_yes_no(&question)? {
                match self.find(&text, Some(&alias), key) {
                    Ok(secret) => return Ok(Some(secret)),
                    Err(error) => remark(&error.message),
                }
            }
        }
        Ok(None)
    }
}

fn wanted_keys(baker: &Baker, backup_keys: &BackupKeys) -> Vec<(PublicKeyHash, Need)> {
    let from_chain = baker.keys.iter().map(|key| match key.pending {
        Some(_) => (key.hash, Need::Pending),
        None => (key.hash, Need::Active),
    });
    let from_backup = backup_keys
        .enabled
        .iter()
        .filter(|key| !baker.hashes().contains(key))
        .map(|key| (*key, Need::InBackup));
    let disabled = backup_keys
        .disabled
        .iter()
        .map(|key| (*key, Need::Disabled));
    from_chain.chain(from_backup).chain(disabled).collect()
}

/// Returns whether to continue without a key. Without a terminal, all optional keys are skipped.
fn offer_to_skip(key: PublicKeyHash, need: Need) -> Result<bool> {
    let (question, reminder) = match need {
        Need::Active => return Ok(false),
        Need::Disabled => return Ok(true),
        Need::Pending => (
            format!("{key} is not active yet. Add it now?"),
            format!("Run `quorate key add` before {key} activates."),
        ),
        Need::InBackup => (
            format!("The backup also has {key}. Add its secret key now?"),
            format!("No node can sign with {key} until you run `quorate key import`."),
        ),
    };
    if prompt::has_terminal() && Prompt::interactive_only().ask_yes_no(&question)? {
        return Ok(false);
    }

    remark(&reminder);
    Ok(true)
}

/// Offers to connect a hardware signer, and returns whether the node now has the key.
async fn offer_device(
    machine: &Machine,
    key: PublicKeyHash,
    remaining: &[PublicKeyHash],
) -> Result<bool> {
    let question = "Is the key in a device, such as TezSign or a Ledger, or behind Signatory?";
    let is_connected = device::offer(machine, question, remaining).await?;
    if !is_connected {
        return Ok(false);
    }
    try_load(machine, key).await
}

/// Offers to connect an HSM, and returns whether the node now has the key.
async fn offer_hsm(machine: &Machine, key: PublicKeyHash) -> Result<bool> {
    let is_connected = hsm::offer(machine).await?;
    if !is_connected {
        return Ok(false);
    }

    let is_loaded = try_load(machine, key).await?;
    if is_loaded {
        remark("Found the key in the HSM.");
    } else {
        remark(&format!(
            "The HSM does not have this key. To import or seal it, see {}.\n\
             If you paste the key here, it will be stored in a key file instead.",
            manual::page("hsm")
        ));
    }
    Ok(is_loaded)
}

/// Reloads the node's keystores, and returns whether one of them has the key.
async fn try_load(machine: &Machine, key: PublicKeyHash) -> Result<bool> {
    let response = machine.admin_client()?.reload().await?;
    if response.keys.iter().any(|loaded| loaded.hash() == key) {
        return Ok(true);
    }

    // Don't invite the operator to paste a secret key just because its device is unplugged.
    let config = machine.config()?;
    if config.devices().any(|device| device.keys.contains(&key)) {
        return Err(ExitError::failed(response.errors.join("\n")));
    }
    Ok(false)
}

fn import(machine: &Machine, secret: &SecretKey) -> Result<()> {
    remark("The key matches.");
    store_key(machine, secret)
}

/// Stores a key in the node's first keystore.
pub(super) fn store_key(machine: &Machine, secret: &SecretKey) -> Result<()> {
    // `SecretKey` has no plaintext encoding, so we use the empty password, which the importer
    // always tries.
    let text = Zeroizing::new(secret.encrypt(b"")?.to_string());
    Task::ImportKey.run_with_input(&machine.config_file, text.as_bytes())
}

/// Resolves a path that names either a key file or an Octez wallet directory.
pub(super) fn secret_keys_path(path: &Path) -> PathBuf {
    if path.is_dir() {
        path.join("secret_keys")
    } else {
        path.to_owned()
    }
}

pub(super) fn read_secret_keys(path: &Path) -> Result<Zeroizing<String>> {
    input::read_text_file(path, CONFIG_BYTES_MAX)
        .map_err(|error| ExitError::failed(error.with_advice()))
}
