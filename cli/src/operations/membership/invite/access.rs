//! Tells the operator which machines an invitation will send secret keys to.

use node::exit::ExitError;
use node::peers::invitation::JoiningNode;
use status::phrasing::{join_with_and, join_with_or};
use status::{NodeReport, Status};
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::machine::Machine;
use crate::ui::{Prompt, output};

/// Warns if the new machines may not end up with the same keys as the `replaced` nodes.
pub(super) fn review(
    status: &Status,
    replaced: &[&NodeReport],
    enabled: &[PublicKeyHash],
    prompt: Prompt,
) -> Result<()> {
    if replaced
        .iter()
        .all(|node| node.votes_only && node.votes_only_known)
    {
        return Ok(());
    }

    for node in replaced {
        let name = &node.name;
        let doubt = if !node.votes_only_known {
            format!("this node cannot tell whether {name} was a voting-only node")
        } else if node.votes_only {
            format!(
                "only a machine with the name or address of {name} inherits its voting-only role"
            )
        } else {
            continue;
        };
        output::danger(&format!(
            "{doubt}. A replacement whose role is unknown joins without your secret keys. If it \
             must never receive them, add `--signer none` to the join command."
        ));
    }

    if sendable_count(status, enabled) == 0 {
        return Ok(());
    }
    check_can_send(status, replaced, prompt)
}

/// Keys come from the inviting node, so a voting-only one should leave the invitation to a peer.
fn check_can_send(status: &Status, replaced: &[&NodeReport], prompt: Prompt) -> Result<()> {
    let holders: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| node.is_responsive() && !node.votes_only)
        .filter(|node| replaced.iter().all(|old| old.id != node.id))
        .collect();
    if holders.is_empty() || holders.iter().any(|node| status.me == Some(node.id)) {
        return Ok(());
    }

    let advice = format!(
        "this is a voting-only node, so it has no keys to send. Run this command on {}.",
        join_with_or(holders.iter().map(|node| node.describe()))
    );
    // A script may supply the keys in another way.
    if prompt.assumes_yes() {
        output::warning(&advice);
        return Ok(());
    }
    Err(ExitError::failed(advice))
}

/// Says what each of the machines that have connected will receive.
pub(super) async fn describe(
    machine: &Machine,
    status: &Status,
    guests: &[JoiningNode],
    enabled: &[PublicKeyHash],
) -> Result<String> {
    let access = describe_access(machine, status, enabled).await?;

    let mut sentences = Vec::new();
    for (is_keyless, access) in [(false, access), (true, "a vote, but no keys")] {
        let group = guests.iter().filter(|node| node.is_keyless() == is_keyless);
        let names = join_with_and(group.map(|node| &node.name));
        if !names.is_empty() {
            sentences.push(format!("{names} will receive {access}."));
        }
    }
    Ok(sentences.join(" "))
}

/// Describes what the operator entrusts to a new node. Shares and keys in devices are never sent.
async fn describe_access(
    machine: &Machine,
    status: &Status,
    enabled: &[PublicKeyHash],
) -> Result<&'static str> {
    // The confirmation also covers keys that are stored now and enrolled later in the same `setup`.
    let reports = machine.admin_client()?.keys().await?;
    let has_stored_keys = reports
        .keys
        .iter()
        .any(|key| key.loaded && !status.is_in_device(&key.public_key_hash));
    let uses_devices = status.nodes.iter().any(|node| !node.device_keys.is_empty());

    Ok(match sendable_count(status, enabled) {
        0 if uses_devices && !has_stored_keys => "a vote in the cluster",
        0 if !enabled.is_empty() => "a vote in the cluster (but no key share)",
        0 | 1 => "your secret key",
        _ => "your secret keys",
    })
}

fn sendable_count(status: &Status, keys: &[PublicKeyHash]) -> usize {
    keys.iter()
        .filter(|key| !status.shared_keys.contains(key) && !status.is_in_device(key))
        .count()
}
