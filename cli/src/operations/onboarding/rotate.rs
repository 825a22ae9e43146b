//! Enrolls a baker's next consensus and companion keys, before they are registered on the chain.
//!
//! The order keeps an interruption harmless. Generated keys are saved to the operator's offline
//! copy before the node stores them, so a second run can resume from that copy. They are then
//! enrolled and sent to the other nodes. Registering them is left to the operator, and comes last.

use std::path::PathBuf;

use node::admin::KeyReports;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use raft_store::disk;
use rules::state::KeyRole;
use serde_json::json;
use status::phrasing::join_with_and;
use status::{DelegateKey, KeyHistory, manual};
use tezos::{Curve, PublicKey, PublicKeyHash, SecretKey};

use super::baker::Baker;
use super::enrollment::PendingEnrollment;
use super::register::{self, ROLES};
use super::{add, authorized_keys, chain, secrets, send};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::user;
use crate::operations::key::chosen_password::{self, Purpose};
use crate::operations::key::passwords::Passwords;
use crate::operations::key::secret_input::SecretInput;
use crate::operations::offline_copy;
use crate::ui::{Prompt, output, prompt};

/// Where the new keys are, and whose keys they replace.
pub(crate) struct Rotate {
    pub(crate) wallet: PathBuf,
    pub(crate) generate: bool,
    pub(crate) baker: Option<PublicKeyHash>,
    pub(crate) octez_node: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) authorized_key: Vec<Option<PublicKey>>,
    pub(crate) prompt: Prompt,
}

struct NewKey {
    /// Both its name in the wallet and Octez's word for its role.
    name: &'static str,
    key: DelegateKey,
    secret: SecretKey,
}

impl NewKey {
    fn new(name: &'static str, role: KeyRole, secret: SecretKey) -> Self {
        let key = DelegateKey {
            hash: secret.public_key().hash(),
            role,
            pending: None,
        };
        Self { name, key, secret }
    }
}

impl Rotate {
    pub(crate) async fn run(mut self, machine: &Machine) -> Result<()> {
        add::require_cluster(machine).await?;
        if self.generate
            && let Err(error) = offline_copy::check_is_durable(&self.wallet)
        {
            if !self.prompt.is_attended() {
                return Err(error);
            }
            prompt::remark(&error.message);
            self.wallet = offline_copy::ask_for_directory(offline_copy::check_is_durable).await?;
        }

        let octez_node = chain::choose_octez_node(machine, self.octez_node.as_deref()).await?;
        let baker =
            Baker::choose(&octez_node, self.baker.or(machine.config()?.baker), None).await?;

        let mut new_keys = self
            .enroll(machine, octez_node.clone(), baker.clone())
            .await?;
        new_keys.retain(|key| !is_active(*key, &baker));

        // The operator must not register a key that has no failover, so we show the next steps only
        // once every node has the keys.
        let finish = async {
            send::send_and_report(machine, self.prompt).await?;
            if new_keys.is_empty() {
                output::line(
                    "Your baker already uses these keys, so there is nothing to register. To \
                     replace them, generate new ones in another directory.",
                );
                return Ok(());
            }
            let how_to_repeat = "repeat this command without `--generate`";
            register::show_steps(machine, &octez_node, &baker, &new_keys, how_to_repeat).await
        };
        finish.await.map_err(|error| self.with_resume_advice(error))
    }

    /// Saves, stores and enrolls the new keys on this node, and returns them.
    pub(crate) async fn enroll(
        &self,
        machine: &Machine,
        octez_node: OctezNode,
        baker: Baker,
    ) -> Result<Vec<PublicKeyHash>> {
        let new_keys = self.read_or_generate_keys(machine).await?;
        let hashes: Vec<_> = new_keys.iter().map(|new| new.key.hash).collect();
        let reports = machine.admin_client()?.keys().await?;
        if let Some(reason) = objection(&new_keys, &baker, &reports) {
            return Err(ExitError::new(
                Exit::Config,
                format!("{reason}.\nNothing was changed."),
            ));
        }

        // An earlier run may already have enrolled some of the keys.
        authorized_keys::check_not_ignored(&self.authorized_key, &hashes, &reports)?;
        let unenrolled: Vec<_> = new_keys
            .iter()
            .filter(|new| reports.enrolled(new.key.hash).is_none())
            .collect();
        if !unenrolled.is_empty() {
            let mut enrollment = PendingEnrollment::new(machine, octez_node, baker, self.prompt)
                .await?
                .with_new_keys(unenrolled.iter().map(|new| new.key).collect());
            let secret_key_files = [];
            enrollment
                .choose_authorized_keys(&self.authorized_key, &secret_key_files)
                .await?;
            self.confirm(&unenrolled)?;

            if self.generate {
                self.save_keys(&new_keys)?;
            }
            let enroll = async {
                for new in unenrolled {
                    secrets::store_key(machine, &new.secret)?;
                }
                machine.admin_client()?.reload().await?;
                enrollment.enroll().await
            };
            enroll
                .await
                .map_err(|error| self.with_resume_advice(error))?;
        }
        Ok(hashes)
    }

    /// Once the keys are saved, generating another pair would leave the first one half enrolled.
    fn with_resume_advice(&self, mut error: ExitError) -> ExitError {
        error.message.push_str(&format!(
            "\nThen run this command again, and use the keys in {} instead of generating new ones.",
            self.wallet.display()
        ));
        error
    }

    async fn read_or_generate_keys(&self, machine: &Machine) -> Result<Vec<NewKey>> {
        if !self.generate {
            return self.read_keys();
        }
        // Only a script repeats itself. An operator wants new keys, and has reused a directory.
        if !self.prompt.is_attended() && disk::exists(&self.copy_path())? {
            return self.read_keys_of_finished_run(machine).await;
        }

        // Fail before asking any more questions if the keys could not be saved.
        self.unused_path()?;
        offline_copy::warn_if_on_own_disk(&self.wallet, &machine.config()?.data_dir);
        generate_keys()
    }

    /// Lets a script repeat `--generate`. Keys that this cluster hasn't enrolled can't stand in for
    /// generated ones, because another signer may have them.
    async fn read_keys_of_finished_run(&self, machine: &Machine) -> Result<Vec<NewKey>> {
        output::warning(&format!(
            "not generating keys, because {} already exists. For new keys, choose another \
             directory.",
            self.copy_path().display()
        ));

        let keys = self.read_keys()?;
        let reports = machine.admin_client()?.keys().await?;
        if let Some(new) = keys
            .iter()
            .find(|new| reports.enrolled(new.key.hash).is_none())
        {
            let message = format!(
                "{} is not enrolled. To use the keys in that file, omit `--generate`.\n\
                 Nothing was changed.",
                new.key.hash
            );
            return Err(ExitError::new(Exit::Config, message));
        }
        Ok(keys)
    }

    fn confirm(&self, keys: &[&NewKey]) -> Result<()> {
        let names = keys
            .iter()
            .map(|new| format!("the {} key {}", new.name, new.key.hash));
        let summary = format!("\nThis enrolls {}.", join_with_and(names));
        // Nobody can have a copy of keys that we have just created.
        if self.generate {
            output::paragraph(&summary);
            return Ok(());
        }

        let question =
            format!("{summary}\nCan you confirm that no other signer or baker has a copy?");
        self.prompt.require(&question, "nothing was changed.")
    }

    fn copy_path(&self) -> PathBuf {
        self.wallet.join("secret_keys")
    }

    /// Returns where to save generated keys, unless that would overwrite earlier ones.
    fn unused_path(&self) -> Result<PathBuf> {
        let path = self.copy_path();
        user::check_links(&path)?;
        if disk::exists(&path)? {
            let message = format!(
                "{} already exists. To use its keys, omit `--generate`. Otherwise, choose another \
                 directory",
                path.display()
            );
            return Err(ExitError::new(Exit::Config, message));
        }
        Ok(path)
    }

    /// Writes the operator's offline copy, in the format of an Octez wallet's `secret_keys`.
    fn save_keys(&self, keys: &[NewKey]) -> Result<()> {
        let passwords = Passwords::from_file(self.password_file.clone())?;
        let password = chosen_password::read(&passwords, Purpose::NewKeys)?;
        let mut entries = Vec::new();
        for NewKey { name, secret, .. } in keys {
            let encrypted = secret.encrypt(password.as_bytes())?;
            entries.push(json!({ "name": name, "value": encrypted.to_string() }));
        }

        // The storage may have been mounted while we were asking questions.
        let path = self.unused_path()?;
        disk::create_dir(&self.wallet)?;
        let text = format!("{:#}\n", json!(entries));
        disk::write_atomically(&path, &[text.as_bytes()])?;
        output::paragraph(&format!(
            "Saved the new keys in {}. Keep that file offline, and don't lose its password.",
            path.display()
        ));
        Ok(())
    }

    fn read_keys(&self) -> Result<Vec<NewKey>> {
        let path = secrets::secret_keys_path(&self.wallet);
        let text = secrets::read_secret_keys(&path)?;
        // Both keys share the passwords, because a pipe can be read only once.
        let passwords = Passwords::from_file(self.password_file.clone())?;
        let mut input = SecretInput::open(None, None, passwords)?;

        let mut keys = Vec::new();
        for (name, role) in ROLES {
            if let Some(secret) = input.key_by_alias(&text, name)? {
                keys.push(NewKey::new(name, role, secret));
            }
        }
        if keys.is_empty() {
            let message = format!(
                "{} has no key named `consensus` or `companion`; see {}",
                path.display(),
                manual::page("key-rotation")
            );
            return Err(ExitError::new(Exit::Config, message));
        }
        Ok(keys)
    }
}

fn generate_keys() -> Result<Vec<NewKey>> {
    let mut keys = Vec::new();
    for (name, role) in ROLES {
        let secret = SecretKey::generate(Curve::Bls12_381)?;
        keys.push(NewKey::new(name, role, secret));
    }
    Ok(keys)
}

/// Returns the reason why these keys can't succeed the baker's current ones, if there is one.
fn objection(new: &[NewKey], baker: &Baker, reports: &KeyReports) -> Option<String> {
    if let Some(shared) = baker.keys.iter().find(|key| reports.has_share(key.hash)) {
        return Some(format!(
            "{} is a threshold key, so create its successor with `quorate key split`",
            shared.hash
        ));
    }
    if matches!(new, [first, second] if first.key.hash == second.key.hash) {
        return Some("the consensus key and the companion key must be different".to_owned());
    }

    new.iter().find_map(|new| {
        let hash = new.key.hash;
        if let Some(reason) = objection_to_key(&new.key, baker, reports) {
            return Some(format!("{hash} {reason}"));
        }

        // A pending key has no attestations yet, so the preflight check can't tell who else has it.
        let may_be_elsewhere = baker.hashes().contains(&hash) && reports.enrolled(hash).is_none();
        may_be_elsewhere.then(|| {
            format!(
                "{hash} is already registered, so another cluster may have it. To add this machine \
                 to that cluster, run `quorate invite` there. If no signer has the key, see {}",
                manual::section("key-rotation", "Enroll keys that are already registered")
            )
        })
    })
}

fn objection_to_key(
    key: &DelegateKey,
    baker: &Baker,
    reports: &KeyReports,
) -> Option<&'static str> {
    let enrolled = reports.enrolled(key.hash);
    if key.hash == baker.address {
        return Some("is already in use as your manager key. Generate a new key instead");
    }
    if is_active(key.hash, baker) && enrolled.is_none() {
        return Some("is already in use. To move it into Quorate, run `quorate key add`");
    }

    if key.role == KeyRole::Companion && key.hash.curve() != Curve::Bls12_381 {
        return Some("can't be a companion key, which must be tz4");
    }

    // A new key normally isn't enrolled. If an earlier run has enrolled it, we can repeat the
    // remaining steps as long as it is enabled in the same role.
    let enrolled = enrolled?;

    // The baker may have replaced the key because it was compromised, so it must never return.
    let has_signed = enrolled
        .to_own_key(key.hash)
        .is_some_and(|own| own.history == KeyHistory::Signed);
    if has_signed && !baker.hashes().contains(&key.hash) {
        return Some(
            "has been retired, so don't use it again. For new keys, choose another directory",
        );
    }
    if !enrolled.enabled {
        return Some("has been disabled. Generate a new key, or run `quorate key enable`");
    }
    if enrolled.policy.role != key.role {
        return Some("is already enrolled with a different role");
    }
    None
}

fn is_active(key: PublicKeyHash, baker: &Baker) -> bool {
    baker
        .keys
        .iter()
        .any(|current| current.hash == key && current.pending.is_none())
}
