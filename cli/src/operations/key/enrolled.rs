//! Looks up the enabled keys, and when they start signing.

use node::octez_node::OctezNode;
use status::BLOCK_TIME_S;
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::machine::Machine;
use crate::ui::Progress;

pub(crate) async fn enabled(machine: &Machine) -> Result<Vec<PublicKeyHash>> {
    let _progress = Progress::start("Waiting for a quorum to confirm the enrolled keys");
    let export = machine.admin_client()?.watermarks().await?;
    Ok(export
        .keys
        .into_iter()
        .filter(|key| key.enrolled.enabled)
        .map(|key| key.public_key_hash)
        .collect())
}

pub(crate) struct SigningStart {
    pub(crate) level: u32,
    /// Rounded to the nearest minute.
    pub(crate) minutes_left: u64,
}

/// Returns the level from which all of these keys sign, and roughly how many minutes away it is.
/// Returns `None` if that level has passed or is unknown.
pub(crate) async fn first_level(
    machine: &Machine,
    octez_node: &OctezNode,
    keys: &[PublicKeyHash],
) -> Option<SigningStart> {
    let _progress = Progress::start("Reading the chain head from octez-node");
    let (chain, head) = octez_node.head().await.ok()?;
    let reports = machine.admin_client().ok()?.keys().await.ok()?;

    let first = keys
        .iter()
        .filter_map(|key| reports.enrolled(*key)?.policy.chains.first_level(chain))
        .max()?
        .get();
    let has_passed = first < head.get();
    if has_passed {
        return None;
    }

    let levels_left = first.saturating_sub(head.get());
    let seconds_left = u64::from(levels_left).saturating_mul(BLOCK_TIME_S);
    let minutes_left = seconds_left.saturating_add(30) / 60;
    Some(SigningStart {
        level: first,
        minutes_left,
    })
}
