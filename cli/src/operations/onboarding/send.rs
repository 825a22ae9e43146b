//! Sends secret keys to the nodes that lack them.

use std::collections::BTreeSet;

use node::exit::ExitError;
use rules::member::Fingerprint;
use status::words::and;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::key::check::print_missing;
use crate::operations::key::enrolled::enabled;
use crate::operations::next_steps::show_health;
use crate::ui::Prompt;
use crate::ui::prompt::number;

/// Runs `quorate key send`.
pub(crate) async fn send_and_report(machine: &Machine, prompt: Prompt) -> Result<()> {
    send(machine, &[], prompt).await?;
    show_health(machine).await
}

/// Gives the other nodes the enabled keys that they lack. Asks first, unless the operator has `confirmed` these nodes.
pub(crate) async fn send(
    machine: &Machine,
    confirmed: &[Fingerprint],
    prompt: Prompt,
) -> Result<()> {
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
        prompt.require(
            &question,
            "nothing was sent. `quorate key send` asks again.",
        )?;
    }
    if !nodes.is_empty() {
        failures.extend(node.send_keys(&nodes, &keys).await?);
    }
    failures
        .is_empty()
        .then_some(())
        .ok_or_else(|| ExitError::failed(failures.join("\n")))
}
