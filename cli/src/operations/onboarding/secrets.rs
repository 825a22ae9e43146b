//! Gets the secret keys of a baker into this node: from files, from the terminal, or by a connection to an HSM or a
//! device.

use std::path::PathBuf;

use node::exit::ExitError;
use node::input::{self, WRITTEN_BYTES_MAX};
use node::keys::delivery::tokens;
use raft_store::disk;
use status::BakerKey;
use tezos::{PublicKeyHash, SecretKey};
use toml_edit::Table;
use zeroize::Zeroizing;

use super::baker::Baker;
use super::device::{self, SignerChoice};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::wallets::Wallet;
use crate::local::worker::Task;
use crate::operations::key::secret_input::SecretInput;
use crate::operations::key::secret_text::continues;
use crate::operations::settings;
use crate::ui::prompt::{self, remark};
use crate::ui::{Prompt, output};

const IN_DEVICE: &str = "Is the key in a device, such as TezSign or a Ledger, or behind Signatory?";

/// Where to look for secret keys before asking for them.
pub(crate) struct KeySources {
    pub(crate) secret_key_file: Vec<PathBuf>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) signer: Option<SignerChoice>,
}

impl KeySources {
    /// Stores the keys that this node lacks. One that is not active yet may be left out, and then leaves `baker`. So
    /// may the other keys of a `backup`.
    pub(crate) async fn store(
        &self,
        machine: &Machine,
        baker: &mut Baker,
        backup: &[PublicKeyHash],
        prompt: Prompt,
    ) -> Result<()> {
        let texts = self.secret_key_file.iter().map(|path| {
            let path = if path.is_dir() {
                &path.join("secret_keys")
            } else {
                path
            };
            input::file(path, WRITTEN_BYTES_MAX).map_err(ExitError::failed)
        });
        let texts: Vec<_> = texts.collect::<Result<_, _>>()?;
        let others = Vec::from_iter(
            backup
                .iter()
                .filter(|key| !baker.hashes().contains(key))
                .map(|key| {
                    let without =
                        format!("No node can sign with {key} until you run `quorate key import`.");
                    (
                        *key,
                        Some((
                            format!("The backup also has {key}. Add its secret key now?"),
                            without,
                        )),
                    )
                }),
        );
        let is_only = baker.hashes() == [baker.address] && others.is_empty();
        let own = Vec::from_iter(baker.keys.iter().map(|BakerKey { hash, pending, .. }| {
            let without = format!("Before {hash} is active, run `quorate key add`.");
            (
                *hash,
                pending.map(|_| (format!("{hash} is not active yet. Add it now?"), without)),
            )
        }));
        let all = Vec::from_iter(own.iter().chain(&others).map(|(hash, _)| *hash));
        match &self.signer {
            Some(SignerChoice::At(address)) => {
                device::connect(machine, address, &all, prompt).await?
            }
            Some(SignerChoice::VotesOnly) if !all.is_empty() => {
                return Err(ExitError::failed(
                    "a node that only votes cannot add a key. Run this on a machine with a device.",
                ));
            }
            Some(SignerChoice::VotesOnly) | None => {}
        }
        for (done, (hash, optional)) in own.into_iter().chain(others).enumerate() {
            if is_loaded(machine, hash).await? {
                continue;
            }
            let rest = all.get(done..).unwrap_or_default();
            let found = texts
                .iter()
                .map(|text| self.find(text, None, hash))
                .reduce(Result::or);
            match found {
                Some(Ok(secret)) => import(machine, &secret)?,
                _ if let Some((question, without)) = &optional
                    && (!prompt::has_terminal() || !Prompt::in_person().agrees(question)?) =>
                {
                    remark(without);
                    baker.keys.retain(|other| other.hash != hash);
                }
                Some(Err(error)) if optional.is_none() => {
                    return Err(ExitError::new(
                        error.exit,
                        format!("--secret-key-file: {error}"),
                    ));
                }
                None if !prompt::has_terminal() && self.signer.is_some() => {
                    return Err(ExitError::failed(format!(
                        "that signer does not have {hash}. Unlock it there, and try again."
                    )));
                }
                None if !prompt::has_terminal() => {
                    return Err(prompt::missing("--secret-key-file FILE"));
                }
                _ if is_only => self.ask(machine, hash, rest, "Its secret key").await?,
                _ => {
                    self.ask(machine, hash, rest, &format!("The secret key of {hash}"))
                        .await?
                }
            }
        }
        Ok(())
    }

    fn find(&self, text: &str, name: Option<&str>, key: PublicKeyHash) -> Result<SecretKey> {
        SecretInput::find(text, name, key, self.password_file.as_deref(), "")
    }

    /// Asks for one key. A device may have all that are `left`, of which this is the first.
    async fn ask(
        &self,
        machine: &Machine,
        key: PublicKeyHash,
        left: &[PublicKeyHash],
        what: &str,
    ) -> Result<()> {
        for wallet in Wallet::here() {
            if let (Some(name), Some(text)) = (wallet.secret_of(key), wallet.text("secret_keys"))
                && Prompt::in_person()
                    .agrees(&format!("{what} is in {}. Use it?", wallet.0.display()))?
            {
                match self.find(&text, Some(&name), key) {
                    Ok(secret) => return import(machine, &secret),
                    Err(error) => remark(&error.what),
                }
            }
        }
        let is_in_device = async || {
            Ok::<_, ExitError>(
                device::ask(machine, IN_DEVICE, left).await? && is_loaded(machine, key).await?,
            )
        };
        if device::find(machine, key)?.is_some() && is_in_device().await? {
            return Ok(());
        }
        output::note("Is the key in a device or an HSM? Then only press Enter.");
        loop {
            let text = prompt::pasted(&format!("{what} (paste it; nothing is shown): "), |text| {
                !text.trim().is_empty() && continues(text)
            })?;
            if text.trim().is_empty() {
                if is_in_device().await? {
                    return Ok(());
                }
                if !connect_hsm(machine).await? {
                    continue;
                }
                if is_loaded(machine, key).await? {
                    remark("The HSM has the right key.");
                    return Ok(());
                }
                remark(
                    "The HSM does not have this key. hsm.md says how to import or seal it.\nA pasted key goes into a key file.",
                );
                continue;
            }
            let next = " Paste that one.\nIf that is not your baker, press Ctrl-C, and add --baker tz... to the command.";
            match SecretInput::find(&text, None, key, self.password_file.as_deref(), next) {
                Ok(secret) => return import(machine, &secret),
                Err(error) => remark(&error.what),
            }
        }
    }
}

async fn is_loaded(machine: &Machine, key: PublicKeyHash) -> Result<bool> {
    let loaded = machine.node()?.reload(false).await?;
    let is_loaded = loaded.keys.iter().any(|loaded| loaded.hash() == key);
    // Nobody should paste the secret key because its device is unplugged.
    match !is_loaded
        && machine
            .config()?
            .devices()
            .any(|device| device.keys.contains(&key))
    {
        true => Err(ExitError::failed(loaded.errors.join("\n"))),
        false => Ok(is_loaded),
    }
}

fn import(machine: &Machine, secret: &SecretKey) -> Result<()> {
    remark("This is the right one.");
    store_key(machine, secret)
}

pub(crate) fn store_key(machine: &Machine, secret: &SecretKey) -> Result<()> {
    // A secret key has no plain text here. The empty password is always tried.
    let text = Zeroizing::new(secret.encrypt(b"").map_err(ExitError::io)?.to_string());
    Task::ImportKey.run_with_input(&machine.file, text.as_bytes())
}

/// Asks for the HSM of this machine, and adds it to `node.toml` if the node can log in. Returns whether it has one now.
pub(crate) async fn connect_hsm(machine: &Machine) -> Result<bool> {
    let config = machine.config()?;
    while tokens(&machine.config()?).next().is_none() {
        let module = prompt::read_line("PKCS#11 library of your HSM (or Enter for none): ")?;
        if module.is_empty() {
            return Ok(false);
        }
        if input::check_not_secret(&module).is_err() {
            remark(
                "That is a secret key, and your screen shows it now. Clear that, and its history, afterwards.",
            );
            return Ok(false);
        }
        let Some(module) = input::argument(&module)
            .ok()
            .filter(|path| path.is_absolute() && path.is_file())
        else {
            remark("There is no such file. Type its whole path.");
            continue;
        };
        let token = prompt::read_line("Label of its token: ")?;
        let pin = prompt::password("Its PIN (nothing is shown; Enter for none): ")?;
        let mut keystore = Table::from_iter([
            ("backend", "pkcs11"),
            ("module", &module.to_string_lossy()),
            ("token", &token),
        ]);
        let pin_file = disk::free_path(&machine.beside("pin-"));
        if !pin.as_bytes().is_empty() {
            settings::write_secret(&pin_file, pin.as_bytes(), &config.data_dir)?;
            keystore.insert("pin_file", pin_file.display().to_string().into());
        }
        if let Err(error) = settings::try_keystore(machine, keystore).await {
            disk::remove(&pin_file).map_err(ExitError::io)?;
            remark(&format!(
                "{error}\nAn HSM locks after a few wrong PINs. For that, and if its library needs a device, a directory or a variable, see hsm.md."
            ));
        }
    }
    Ok(true)
}
