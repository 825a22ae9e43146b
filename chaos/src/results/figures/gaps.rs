//! Finds signing gaps, which are periods without a signature while a baker was waiting.

use std::collections::BTreeSet;

use checker::history::{Event, Line};

use super::requests::Outcome;
use super::{Clock, FaultBand, Gap, GapAfter, KILL_LEADER, TRANSFER};

/// Gaps within this time of a fault's start are attributed to it, even if the fault was shorter.
const FAULT_WINDOW_MIN_MS: u64 = 1_000;

/// Returns all gaps. A gap starts with a request, or with a signature while another baker is
/// waiting. It ends with the next signature, or when all waiting bakers got a refusal. A failure
/// does not end it, because the baker tries again.
pub(super) fn all(lines: &[Line], clock: Clock) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let mut waiting = BTreeSet::new();
    let mut since: Option<u64> = None;
    for line in lines {
        if let Event::Asked { request, .. } = &line.event {
            waiting.insert(*request);
            since.get_or_insert(line.at_us);
        } else if let Event::Answered {
            request,
            status,
            signature,
            ..
        } = &line.event
        {
            waiting.remove(request);
            match Outcome::of(*status, signature.as_ref()) {
                Outcome::Signed => {
                    if let Some(since) = since {
                        gaps.push(gap(clock, since, line.at_us));
                    }
                    since = if waiting.is_empty() {
                        None
                    } else {
                        Some(line.at_us)
                    };
                }
                Outcome::Refused if waiting.is_empty() => since = None,
                Outcome::Refused | Outcome::Failed => {}
            }
        }
    }

    // A gap that is still open lasts until the last request or response.
    let last = lines.iter().rev().find(|line| is_about_a_request(line));
    if let (Some(since), Some(last)) = (since, last) {
        gaps.push(gap(clock, since, last.at_us));
    }
    gaps
}

/// Returns the longest gap for each time that the leader was killed or shut down.
pub(super) fn after(faults: &[FaultBand], gaps: &[Gap]) -> Vec<GapAfter> {
    faults
        .iter()
        .filter(|fault| fault.name == KILL_LEADER || fault.name == TRANSFER)
        .filter_map(|fault| {
            let end = fault
                .to_ms
                .max(fault.from_ms.saturating_add(FAULT_WINDOW_MIN_MS));
            let overlapping = gaps
                .iter()
                .filter(|gap| gap.to_ms >= fault.from_ms && gap.from_ms <= end);
            overlapping.map(Gap::ms).max().map(|ms| GapAfter {
                fault: fault.name.clone(),
                ms,
            })
        })
        .collect()
}

/// Returns the time from the last healing to the first signature of a new message.
pub(super) fn recovery(lines: &[Line], clock: Clock) -> Option<u64> {
    let healed = lines
        .iter()
        .rposition(|line| matches!(line.event, Event::Healed { .. }))?;
    let (before, after) = lines.split_at_checked(healed)?;

    // A retry could be answered with an existing signature, which wouldn't show a recovery.
    let old: BTreeSet<&str> = before
        .iter()
        .filter_map(asked)
        .map(|(_, bytes)| bytes)
        .collect();
    let fresh: BTreeSet<u64> = after
        .iter()
        .filter_map(asked)
        .filter(|(_, bytes)| !old.contains(bytes))
        .map(|(request, _)| request)
        .collect();

    let signed = after.iter().find(|line| {
        matches!(&line.event, Event::Answered { request, status, signature, .. }
            if fresh.contains(request) && Outcome::of(*status, signature.as_ref()) == Outcome::Signed)
    })?;
    let healed = after.first()?;
    Some(
        clock
            .ms(signed.at_us)
            .saturating_sub(clock.ms(healed.at_us)),
    )
}

fn asked(line: &Line) -> Option<(u64, &str)> {
    if let Event::Asked { request, bytes, .. } = &line.event {
        Some((*request, bytes))
    } else {
        None
    }
}

const fn is_about_a_request(line: &Line) -> bool {
    matches!(line.event, Event::Asked { .. } | Event::Answered { .. })
}

const fn gap(clock: Clock, from_us: u64, to_us: u64) -> Gap {
    Gap {
        from_ms: clock.ms(from_us),
        to_ms: clock.ms(to_us),
    }
}
