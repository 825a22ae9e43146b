//! `quorate key rotate`: enrolls a baker's next consensus and companion keys, before they are registered on the chain.

use std::collections::BTreeSet;
use std::path::PathBuf;

use node::admin::KeyReports;
use node::exit::{Exit, ExitError};
use node::input::{self, WRITTEN_BYTES_MAX};
use rules::state::KeyRole;
use status::BakerKey;
use status::words::and;
use tezos::{Curve, OperationName, PublicKey, PublicKeyHash, SecretKey};

use super::baker::Baker;
use super::enrollment::PendingEnrollment;
use super::next_steps::show_baker;
use super::{keys, secrets};
use crate::commands::args::{item, key_hash};
use crate::commands::key::secret_input::SecretInput;
use crate::local::machine::Machine;
use crate::local::output::{self, note};
use crate::local::prompt;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Rotate {
    /// Octez wallet, or its `secret_keys` file, with new keys named `consensus`, `companion` or both
    #[arg(value_name = "DIR", value_parser = crate::path_argument::parser())]
    wallet: PathBuf,
    /// Address of your baker. Default: the one in node.toml
    #[arg(long, value_name = "tz...", value_parser = key_hash)]
    baker: Option<PublicKeyHash>,
    /// RPC address of your octez-node. Default: the one in node.toml
    #[arg(long, value_name = "ADDRESS")]
    octez_node: Option<String>,
    /// File with the passwords of the new keys, one per line. Default: a prompt
    #[arg(long, value_name = "FILE", value_parser = crate::path_argument::parser())]
    password_file: Option<PathBuf>,
    /// Public key with which a baker authenticates, or `none`. May be repeated. Default: those of the current key
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = item::<PublicKey>)]
    authorized_key: Vec<Option<PublicKey>>,
    /// Confirm that no other signer has the new keys, and send them to the other nodes without asking
    #[arg(long)]
    yes: bool,
}

struct NewKey {
    /// Both its name in the wallet and Octez's word for its role.
    name: &'static str,
    key: BakerKey,
    secret: SecretKey,
}

impl Rotate {
    pub(in crate::commands) async fn run(&self, machine: &Machine) -> Result<(), ExitError> {
        keys::require_cluster(machine).await?;
        let chain = keys::octez_node(machine, self.octez_node.as_deref()).await?;
        let baker = Baker::ask(&chain, self.baker.or(machine.config()?.baker), None).await?;
        let manager = baker.address;

        let new = self.read_keys()?;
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
                self.yes,
            )
            .await?;

            let names = and(unenrolled
                .iter()
                .map(|new| format!("the {} key {}", new.name, new.key.hash)));
            let question = format!(
                "\nThis enrolls {names}.\nCan you confirm that no other signer or baker has a copy?"
            );
            prompt::require(&question, self.yes, "nothing was changed.").await?;

            unenrolled
                .iter()
                .try_for_each(|new| secrets::store_key(machine, &new.secret))?;
            machine.node()?.reload(false).await?;
            enrollment.enroll().await?;
        }

        // The operator must not register a key that has no failover, so the next steps come only after this.
        keys::send_and_report(machine, self.yes)
            .await
            .map_err(|error| {
                ExitError::new(
                    error.exit,
                    format!("{error}\nThen run this command again to see the next steps."),
                )
            })?;
        show_next_steps(machine, manager, &new, &reports).await
    }

    /// Returns the companion key first, which is the order in which the keys are registered.
    fn read_keys(&self) -> Result<Vec<NewKey>, ExitError> {
        let path = if self.wallet.is_dir() {
            self.wallet.join("secret_keys")
        } else {
            self.wallet.clone()
        };
        let text = input::file(&path, WRITTEN_BYTES_MAX).map_err(ExitError::failed)?;

        let mut keys = Vec::new();
        for (name, role) in [
            ("companion", KeyRole::Companion),
            ("consensus", KeyRole::Consensus),
        ] {
            if let Some(secret) = SecretInput::named(&text, name, self.password_file.as_deref())? {
                keys.push(NewKey {
                    name,
                    key: BakerKey {
                        hash: secret.public_key().hash(),
                        role,
                        pending: None,
                    },
                    secret,
                });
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
) -> Result<(), ExitError> {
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
