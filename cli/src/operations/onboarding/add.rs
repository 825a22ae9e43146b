//! `quorate key add` and `quorate key send`, whose steps `quorate setup` shares.

use std::collections::BTreeSet;

use node::exit::ExitError;
use node::octez_node::OctezNode;
use rules::member::Fingerprint;
use rules::state::KeyRole;
use status::words::and;
use tezos::{PublicKey, PublicKeyHash};

use super::baker::{self, Baker};
use super::enrollment::PendingEnrollment;
use super::next_steps::{show_baker, show_health};
use super::recovery_files;
use super::secrets::Secrets;
use crate::commands::args::{item, key_hash};
use crate::commands::key::check::print_missing;
use crate::local::machine::Machine;
use crate::local::output::note;
use crate::local::prompt::{self, number};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Add {
    /// RPC address of your octez-node, such as 10.0.0.10
    #[arg(long, value_name = "ADDRESS")]
    pub(super) octez_node: Option<String>,
    /// Address of your baker. The chain says which keys it signs with
    #[arg(long, value_name = "tz...", value_parser = key_hash)]
    pub(super) baker: Option<PublicKeyHash>,
    #[command(flatten)]
    pub(super) secrets: Secrets,
    /// Public key with which your baker signs its requests; create it there with `quorate connect --request-key`. With `none`,
    /// everybody may ask for signatures. May be repeated. Default: those of octez-signer on this machine, or of the
    /// enrolled keys, or a question (in a script: `none`)
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = item::<PublicKey>)]
    pub(super) authorized_key: Vec<Option<PublicKey>>,
    /// Say yes: no other signer uses the key, and the other machines are yours
    #[arg(long)]
    pub(super) yes: bool,
}

impl Add {
    pub(in crate::commands) async fn run(&self, machine: &Machine) -> Result<(), ExitError> {
        require_cluster(machine).await?;
        let chain = self.chain(machine).await?;
        let baker = Baker::ask(&chain, self.baker, machine.config()?.baker).await?;
        let Some(mut enrollment) = PendingEnrollment::prepare(machine, self, chain, baker).await?
        else {
            note("There is no key to add. `quorate key list` shows the enrolled ones.");
            return send_and_report(machine, self.yes).await;
        };

        let key_options: String = enrollment
            .keys()
            .iter()
            .map(|key| format!(" --key {}", key.hash))
            .collect();
        if !enrollment.ask_if_old_signer_is_off().await? {
            enrollment.wait_for_old_signer("").await?;
        }
        enrollment.enroll().await?;

        let sent = send_and_report(machine, self.yes).await;
        show_baker(machine, "Now", &key_options)?;
        sent
    }

    pub(super) async fn chain(&self, machine: &Machine) -> Result<OctezNode, ExitError> {
        octez_node(machine, self.octez_node.as_deref()).await
    }
}

pub(super) async fn require_cluster(machine: &Machine) -> Result<(), ExitError> {
    let status = machine.node()?.status().await?;
    if status.me.is_none() {
        return Err(ExitError::failed(
            "this node is in no cluster. `quorate check` says what to do.",
        ));
    }
    if status.keys.is_empty() && !recovery_files::pending(machine).is_empty() {
        return Err(ExitError::failed(
            "a recovery is not complete. To continue it, run: quorate recover",
        ));
    }
    Ok(())
}

/// Returns the octez-node of the option or of `node.toml`, or finds one, or asks.
pub(super) async fn octez_node(
    machine: &Machine,
    given: Option<&str>,
) -> Result<OctezNode, ExitError> {
    match (given, machine.config()?.octez_node) {
        (None, Some(node)) => Ok(node),
        (given, _) => baker::chain(baker::find_chain(given).await?).await,
    }
}

/// Returns the enabled keys, and their roles.
pub(super) async fn enabled(
    machine: &Machine,
) -> Result<(Vec<PublicKeyHash>, Vec<KeyRole>), ExitError> {
    let keys = machine
        .node()?
        .watermarks()
        .await?
        .keys
        .into_iter()
        .filter(|key| key.enrolled.enabled);
    Ok(keys
        .map(|key| (key.public_key_hash, key.enrolled.policy.role))
        .unzip())
}

/// Returns the first level of these keys and the minutes until then, unless the chain is there.
pub(super) async fn first_level(
    machine: &Machine,
    chain: &OctezNode,
    keys: &[PublicKeyHash],
) -> Option<(u32, u32)> {
    let ((id, head), reports) = (
        chain.head().await.ok()?,
        machine.node().ok()?.keys().await.ok()?,
    );
    let first = keys
        .iter()
        .filter_map(|key| reports.enrolled(*key)?.policy.chains.first_level(id))
        .max()?
        .get();
    Some((first, first.checked_sub(head.get())?.saturating_add(5) / 10))
}

/// Says when keys that were just enrolled begin to sign, and backs up their policies.
pub(super) async fn show_first_level(
    machine: &Machine,
    chain: &OctezNode,
    keys: &[PublicKeyHash],
) -> Result<(), ExitError> {
    if let Some((first, minutes)) = first_level(machine, chain, keys).await {
        note(&format!(
            "This machine signs from level {first}, in about {minutes} minutes."
        ));
    }
    machine.back_up();
    machine.status().await.map(drop)
}

/// Runs `quorate key send`.
pub(in crate::commands) async fn send_and_report(
    machine: &Machine,
    yes: bool,
) -> Result<(), ExitError> {
    send(machine, &[], yes).await?;
    show_health(machine).await
}

/// Gives the other nodes the enabled keys that they lack. Asks first, unless the operator has `confirmed` these nodes.
pub(super) async fn send(
    machine: &Machine,
    confirmed: &[Fingerprint],
    yes: bool,
) -> Result<(), ExitError> {
    let (node, status, (keys, _)) = (
        machine.node()?,
        machine.status().await?,
        enabled(machine).await?,
    );
    let (shared, keys): (Vec<_>, Vec<_>) = keys
        .into_iter()
        .partition(|key| status.shared_keys.contains(key));
    let mut failures = Vec::new();
    if !print_missing(&node, &shared).await {
        failures.push("no share is ever sent. Import each one on its own node.".to_owned());
    }
    let (in_devices, keys): (Vec<_>, Vec<_>) =
        keys.into_iter().partition(|key| status.is_in_device(key));
    if !print_missing(&node, &in_devices).await {
        failures.push("the key is enrolled, but each node above needs a working device, or must only vote.\nQuorate stores nothing of such a key, so it cannot send it.".to_owned());
    }
    let (mut lacking, mut wanted) = (Vec::new(), BTreeSet::new());
    for report in node.key_status(&keys).await? {
        let Some(other) = status
            .nodes
            .iter()
            .find(|node| node.id == report.node && !node.votes_only)
        else {
            continue;
        };
        let missing = report.keys.iter().filter(|key| key.error.is_some());
        wanted.extend(missing.clone().map(|key| key.key));
        match missing.count() > 0 {
            _ if report.error.is_some() => failures.push(format!(
                "{} does not answer. When it does, run `quorate key send`.",
                other.name
            )),
            true if status.me == Some(other.id) => failures.push(
                "this node lacks a key. Run `quorate key send` on one that has it.".to_owned(),
            ),
            true => lacking.push(other),
            false => {}
        }
    }
    let keys = Vec::from_iter(wanted);
    let nodes: Vec<_> = lacking.iter().map(|node| node.fingerprint).collect();
    if !nodes.is_empty() && machine.config()?.keystores.is_empty() {
        return Err(ExitError::failed(
            "this node only votes. Run `quorate key send` on one that has the keys.",
        ));
    }
    if !nodes.iter().all(|node| confirmed.contains(node)) {
        let names = and(lacking
            .iter()
            .map(|node| format!("{} at {}", node.name, node.address.short())));
        let question = format!(
            "\nSend the secret {} of {}\nto {names}?",
            number(keys.len(), "key", "keys"),
            and(&keys)
        );
        prompt::require(
            &question,
            yes,
            "nothing was sent. `quorate key send` asks again.",
        )
        .await?;
    }
    if !nodes.is_empty() {
        failures.extend(node.send_keys(&nodes, &keys).await?);
    }
    failures
        .is_empty()
        .then_some(())
        .ok_or_else(|| ExitError::failed(failures.join("\n")))
}
