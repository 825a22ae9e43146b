//! Looks up the enabled keys, and when they start signing.

use node::octez_node::OctezNode;
use rules::state::KeyRole;
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::machine::Machine;

/// Returns the enabled keys, and their roles.
pub(crate) async fn enabled(machine: &Machine) -> Result<(Vec<PublicKeyHash>, Vec<KeyRole>)> {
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
pub(crate) async fn first_level(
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
