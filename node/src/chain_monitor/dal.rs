//! Reads the [DAL participation](DalParticipation) of a baker that we sign for.

use status::{CycleReadings, DalParticipation};
use tezos::{Level, PublicKeyHash};

use super::activity::KeyActivity;
use super::poll::Poll;
use crate::hello::tallies::BakerTally;
use crate::octez_node::delegate::CyclePosition;
use crate::octez_node::{OctezError, OctezNode};

/// Adds one reading to the tally. A failed RPC adds nothing, so it can't look like a stall.
pub(super) async fn refresh(
    poll: &Poll<'_>,
    baker: PublicKeyHash,
    tally: &mut BakerTally,
    key: &KeyActivity,
    earliest_attestation: Option<Level>,
) {
    let node = poll.node;
    let head = poll.position;
    let Ok(slots) = node.dal_slots(baker, head.level, head.cycle).await else {
        return;
    };

    // A new installation may simply have no DAL node.
    let is_established = earliest_attestation.is_some_and(|level| level.get() < head.cycle_start());
    let mut participation = match tally.dal {
        Some((known, _)) => known,
        None => match previous_cycle(node, head, baker).await {
            Ok(previous) => previous,
            // A snapshot import removes the history, and can break the DAL node at the same time.
            Err(error) if error.status.is_some() && is_established => {
                DalParticipation::assumed_in(head.cycle.saturating_sub(1))
            }
            // Retry at the next reading, unless this cycle shows that the baker uses the DAL.
            Err(error) if error.may_be_transient() && slots.attested == 0 => return,
            Err(_) => DalParticipation::default(),
        },
    };

    let readings = tally.readings.as_ref();
    let is_missing_attestations = readings.is_some_and(CycleReadings::has_just_missed_attestations);
    participation.record(slots, key.last_attestation, is_missing_attestations);
    tally.dal = Some((participation, poll.now_s));

    // What a baker missed before it turned the DAL on must not raise an alert.
    if participation.uses_dal()
        && let Some(readings) = &mut tally.readings
    {
        readings.record_dal(head.level, slots);
    }
}

/// After an outage or a key rotation, only the previous cycle may show that the baker uses the DAL.
async fn previous_cycle(
    node: &OctezNode,
    head: CyclePosition,
    baker: PublicKeyHash,
) -> Result<DalParticipation, OctezError> {
    let mut participation = DalParticipation::default();
    if let Some(block) = head.previous_totals_block() {
        let cycle = head.cycle.saturating_sub(1);
        participation.record(node.dal_slots(baker, block, cycle).await?, None, false);
    }
    Ok(participation)
}
