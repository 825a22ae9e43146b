//! Enrolls a baker's next consensus and companion keys, before they are registered on the chain.

use std::collections::BTreeSet;
use std::path::PathBuf;

use node::admin::KeyReports;
use node::exit::{Exit, ExitError};
use node::input::{self, WRITTEN_BYTES_MAX};
use node::keys::password::{Password, read_passwords};
use raft_store::disk;
use rules::state::KeyRole;
use serde_json::json;
use status::BakerKey;
use status::words::and;
use tezos::{Curve, OperationName, PublicKey, PublicKeyHash, SecretKey};

use super::baker::Baker;
use super::enrollment::PendingEnrollment;
use super::{add, secrets, send};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::user;
use crate::operations::key::secret_input::SecretInput;
use crate::operations::next_steps::show_baker;
use crate::ui::output::{self, note};
use crate::ui::{Prompt, prompt};

/// The new keys, in the order in which they are registered.
const ROLES: [(&str, KeyRole); 2] = [
    ("companion", KeyRole::Companion),
    ("consensus", KeyRole::Consensus),
];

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
    key: BakerKey,
    secret: SecretKey,
}

impl NewKey {
    fn new(name: &'static str, role: KeyRole, secret: SecretKey) -> Self {
        let key = BakerKey {
            hash: secret.public_key().hash(),
            role,
            pending: None,
        };
        Self { name, key, secret }
    }
}

impl Rotate {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        add::require_cluster(machine).await?;
        let chain = add::octez_node(machine, self.octez_node.as_deref()).await?;
        let baker = Baker::ask(&chain, self.baker.or(machine.config()?.baker), None).await?;
        let manager = baker.address;

        let new = if self.generate {
            generate_keys()?
        } else {
            self.read_keys()?
        };
        let reports = machine.node()?.keys().await?;
        if let Some(what) = objection(&new, &baker, &reports) {
            return Err(ExitError::new(
                Exit::Config,
                format!("{what}.\nNothing was changed."),
            ));
        }

        let unenrolled = Vec::from_iter(
            new.iter()
                .filter(|new| reports.enrolled(new.key.hash).is_none()),
        );
        if !unenrolled.is_empty() {
            let keys = unenrolled.iter().map(|new| new.key).collect();
            let enrollment = PendingEnrollment::of_new_keys(
                machine,
                chain,
                baker,
                keys,
                &self.authorized_key,
                self.prompt,
            )
            .await?;

            let names = and(unenrolled
                .iter()
                .map(|new| format!("the {} key {}", new.name, new.key.hash)));
            let question = format!(
                "\nThis enrolls {names}.\nCan you confirm that no other signer or baker has a copy?"
            );
            self.prompt.require(&question, "nothing was changed.")?;

            if self.generate {
                self.save_keys(&new)?;
            }
            unenrolled
                .iter()
                .try_for_each(|new| secrets::store_key(machine, &new.secret))?;
            machine.node()?.reload(false).await?;
            enrollment.enroll().await?;
        }

        // The operator must not register a key that has no failover, so the next steps come only after this.
        send::send_and_report(machine, self.prompt)
            .await
            .map_err(|error| {
                ExitError::new(
                    error.exit,
                    format!("{error}\nThen run this command again, without `--generate`, to see the next steps."),
                )
            })?;
        show_next_steps(machine, manager, &new, &reports).await
    }

    /// Writes the operator's offline copy, in the format of an Octez wallet's `secret_keys`.
    fn save_keys(&self, keys: &[NewKey]) -> Result<()> {
        let path = self.wallet.join("secret_keys");
        user::check_links(&path)?;
        if disk::exists(&path).map_err(ExitError::io)? {
            let what = format!(
                "{} already exists. To use its keys, omit `--generate`. Otherwise, choose another directory",
                path.display()
            );
            return Err(ExitError::new(Exit::Config, what));
        }

        let password = self.new_password()?;
        let mut entries = Vec::new();
        for NewKey { name, secret, .. } in keys {
            let encrypted = secret.encrypt(password.as_bytes()).map_err(ExitError::io)?;
            entries.push(json!({ "name": name, "value": encrypted.to_string() }));
        }

        disk::create_dir(&self.wallet).map_err(ExitError::io)?;
        let text = format!("{:#}\n", json!(entries));
        disk::write_atomically(&path, &[text.as_bytes()]).map_err(ExitError::io)?;
        note(&format!(
            "Saved the new keys in {}. Keep that file offline, and don't lose its password.",
            path.display()
        ));
        Ok(())
    }

    fn new_password(&self) -> Result<Password> {
        if let Some(path) = &self.password_file {
            let first = read_passwords(path, &user::open(path)?)?.into_iter().next();
            return first
                .ok_or_else(|| ExitError::new(Exit::Password, "the password file is empty"));
        }
        if !prompt::has_terminal() {
            return Err(prompt::missing("--password-file FILE"));
        }

        let password = prompt::password("Choose a password for the new keys: ")?;
        if prompt::password("Repeat it: ")?.as_bytes() != password.as_bytes() {
            return Err(ExitError::new(
                Exit::Password,
                "the passwords differ; nothing was changed",
            ));
        }
        Password::first_line(password.as_bytes(), "the password")
    }

    fn read_keys(&self) -> Result<Vec<NewKey>> {
        let path = if self.wallet.is_dir() {
            self.wallet.join("secret_keys")
        } else {
            self.wallet.clone()
        };
        let text = input::file(&path, WRITTEN_BYTES_MAX).map_err(ExitError::failed)?;

        let mut keys = Vec::new();
        for (name, role) in ROLES {
            if let Some(secret) = SecretInput::named(&text, name, self.password_file.as_deref())? {
                keys.push(NewKey::new(name, role, secret));
            }
        }
        if keys.is_empty() {
            let what = format!(
                "{} has no key named `consensus` or `companion`; see new-keys.md",
                path.display()
            );
            return Err(ExitError::new(Exit::Config, what));
        }
        Ok(keys)
    }
}

fn generate_keys() -> Result<Vec<NewKey>> {
    let generate = |(name, role)| {
        let secret = SecretKey::generate(Curve::Bls12_381).map_err(ExitError::io)?;
        Ok(NewKey::new(name, role, secret))
    };
    ROLES.into_iter().map(generate).collect()
}

/// Returns the reason why these keys can't succeed the baker's current ones, if there is one.
fn objection(new: &[NewKey], baker: &Baker, reports: &KeyReports) -> Option<String> {
    if let Some(shared) = baker.keys.iter().find(|key| reports.is_shared(key.hash)) {
        return Some(format!(
            "{} is a threshold key, so create its successor with `quorate key split`",
            shared.hash
        ));
    }
    if matches!(new, [first, second] if first.key.hash == second.key.hash) {
        return Some("the consensus key and the companion key must be different".to_owned());
    }

    new.iter().find_map(
        |NewKey {
             key: BakerKey { hash, role, .. },
             ..
         }| {
            let is_active = *hash == baker.address
                || baker
                    .keys
                    .iter()
                    .any(|key| key.hash == *hash && key.pending.is_none());
            let why = match reports.enrolled(*hash) {
                _ if is_active => {
                    "is already in use. To move it into Quorate, run `quorate key add`"
                }
                _ if hash.curve() == Curve::P256 => {
                    "is a tz3 key, and baking with one puts you at risk of slashing"
                }
                _ if *role == KeyRole::Companion && hash.curve() != Curve::Bls12_381 => {
                    "can't be a companion key, which must be tz4"
                }
                Some(enrolled) if !enrolled.enabled => {
                    "has been disabled. Generate a new key, or run `quorate key enable`"
                }
                Some(enrolled) if enrolled.policy.role != *role => {
                    "is already enrolled with a different role"
                }
                Some(_) | None => return None,
            };
            Some(format!("{hash} {why}"))
        },
    )
}

async fn show_next_steps(
    machine: &Machine,
    manager: PublicKeyHash,
    new: &[NewKey],
    reports: &KeyReports,
) -> Result<()> {
    let options = Vec::from_iter(new.iter().map(|new| format!(" --key {}", new.key.hash))).concat();
    show_baker(machine, "Now", &options)?;
    note("\nIf you run two bakers, do that on both hosts.");

    let registering = BTreeSet::from([
        OperationName::UpdateConsensusKey,
        OperationName::UpdateCompanionKey,
    ]);
    let allowed = reports
        .enrolled(manager)
        .filter(|key| key.enabled)
        .map(|key| &key.policy.operations);
    if let Some(allowed) = allowed {
        note("\nQuorate holds your manager key. To let it register keys, run here:\n");
        output::line(&allow_only(manager, allowed.union(&registering)));
    }

    note("\nThen register the keys in the same cycle, from the wallet with your manager key:\n");
    for NewKey { name, key, secret } in new {
        // We give the public key rather than an alias, for which Octez stores whichever key a node has sent.
        let mut command = format!(
            "    octez-client set {name} key for {manager} to text:unencrypted:{}",
            secret.public_key()
        );
        if key.hash.curve() == Curve::Bls12_381 {
            command = format!(
                "{command} --{name}-key-pop {}",
                machine.node()?.prove(key.hash).await?
            );
        }
        output::line(&command);
    }

    if let Some(allowed) = allowed {
        note(
            "\nFinally, revoke that permission, because an attacker on the baker host could use it to take your tez:\n",
        );
        output::line(&allow_only(manager, allowed.difference(&registering)));
    }
    Ok(())
}

fn allow_only<'a>(
    key: PublicKeyHash,
    operations: impl Iterator<Item = &'a OperationName>,
) -> String {
    let names = Vec::from_iter(operations.map(ToString::to_string)).join(",");
    format!(
        "    quorate key edit {key} --operation {}",
        if names.is_empty() { "none" } else { &names }
    )
}
