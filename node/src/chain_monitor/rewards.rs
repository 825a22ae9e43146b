//! Works out whether a cycle that has just ended was paid, for the log.

use status::CycleRewards;

use super::poll::Poll;
use crate::hello::tally::{Tally, TallyPeriod};

/// Reads the cycle's final counts. The tally's own are at least a poll old, and can be hours old.
pub(super) async fn of_finished_cycle(poll: &Poll<'_>, tally: &Tally) -> Option<CycleRewards> {
    let cycle = poll.position.cycle.checked_sub(1)?;
    // Only one of a baker's keys keeps its count.
    if tally.period != TallyPeriod::Cycle(cycle) || tally.missed.is_none() {
        return None;
    }
    let baker = tally.baker()?;
    let readings = tally.cycle_readings.as_ref()?;
    let block = poll.position.previous_totals_block()?;

    let counts = poll.node.attestation_counts_at(baker, block).await;
    let attestations = counts.ok().and_then(|counts| counts.slots());

    let mut dal = None;
    if tally
        .dal
        .is_some_and(|(participation, _)| participation.uses_dal())
    {
        dal = poll.node.dal_slots(baker, block, cycle).await.ok();
    }
    Some(readings.rewards(attestations, dal))
}
