//! Reads how a cycle has ended for a baker, for the log.

use status::CycleRewards;
use tezos::PublicKeyHash;

use super::participation::{Misses, Participation};
use super::poll::Poll;
use crate::hello::tallies::BakerTally;

/// A baker's part of a cycle's totals. Each figure is `None` if it is unknown.
#[derive(Clone, Copy, Default)]
pub(super) struct BakerTotals {
    pub(super) missed_attestations: Option<u32>,
    pub(super) rewards: CycleRewards,
}

/// Counts what the baker missed between the last poll and the end of its cycle.
pub(super) async fn finish(
    poll: &Poll<'_>,
    address: PublicKeyHash,
    baker: &mut BakerTally,
) -> (Misses, BakerTotals) {
    let participation = Participation {
        node: poll.node,
        address,
    };
    let misses = participation.finish_cycle(baker, poll.position).await;

    let totals = BakerTotals {
        missed_attestations: baker.missed.map(|missed| missed.levels),
        rewards: rewards(poll, address, baker).await.unwrap_or_default(),
    };
    (misses, totals)
}

/// Reads the cycle's final counts. The tally's own are at least a poll old, and can be hours old.
async fn rewards(
    poll: &Poll<'_>,
    address: PublicKeyHash,
    baker: &BakerTally,
) -> Option<CycleRewards> {
    let cycle = poll.position.cycle.checked_sub(1)?;
    if baker.cycle != Some(cycle) || baker.missed.is_none() {
        return None;
    }
    let readings = baker.readings.as_ref()?;
    let block = poll.position.previous_totals_block()?;

    let counts = poll.node.attestation_counts_at(address, block).await;
    let attestations = counts.ok().and_then(|counts| counts.slots());

    let mut dal = None;
    if baker
        .dal
        .is_some_and(|(participation, _)| participation.uses_dal())
    {
        dal = poll.node.dal_slots(address, block, cycle).await.ok();
    }
    Some(readings.rewards(attestations, dal))
}
