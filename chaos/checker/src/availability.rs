//! Availability figures for a run: request counts, the longest outage, and how long the cluster
//! took to recover from each fault. They are informational and never cause a violation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::{Event, Line};

/// Availability figures for one run. Times are in microseconds on the history's clock.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct AvailabilityStats {
    /// The total number of requests.
    pub asked: u64,
    /// Requests with status 200.
    pub signed: u64,
    /// Requests with a status of 4xx.
    pub refused: u64,
    /// Requests with another status, or a broken connection.
    pub failed: u64,
    /// Requests that were still pending at the end of the run.
    pub unanswered: u64,
    pub longest_gap: Gap,
    /// The impact of each fault, in the order in which they started.
    pub faults: Vec<FaultImpact>,
}

/// A period during which a baker wanted a signature and none was delivered.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Gap {
    pub from_us: u64,
    pub to_us: u64,
}

impl Gap {
    pub const fn duration_us(self) -> u64 {
        self.to_us.saturating_sub(self.from_us)
    }
}

/// How long the cluster took to sign again after a fault.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FaultImpact {
    /// The ID from the fault's [`Event::Fault`].
    pub fault: u64,
    pub name: String,
    /// The affected nodes.
    pub nodes: Vec<u64>,
    pub from_us: u64,
    /// When the fault was cleared, if it ever was.
    pub to_us: Option<u64>,
    /// The time from the start of the fault until a request sent after that was signed.
    pub until_signed_us: Option<u64>,
    /// The time from the end of the fault until a request sent after that was signed.
    pub after_end_us: Option<u64>,
    /// Evidence that the fault had an effect.
    pub proof: String,
}

impl AvailabilityStats {
    pub fn from_history(lines: &[Line]) -> Self {
        let mut collector = Collector::default();
        for line in lines {
            collector.on_line(line);
        }
        collector.finish(lines.last().map_or(0, |line| line.at_us))
    }
}

#[derive(Default)]
struct Collector {
    stats: AvailabilityStats,
    /// When each unanswered request was sent, by request ID.
    pending_requests: BTreeMap<u64, u64>,
    /// The start of the current gap.
    gap_from_us: Option<u64>,
    /// Maps a fault's ID to its index in `figures.faults`.
    fault_indexes: BTreeMap<u64, usize>,
    /// The indexes of the faults whose recovery times are still being measured.
    open_faults: Vec<usize>,
}

impl Collector {
    fn on_line(&mut self, line: &Line) {
        let at_us = line.at_us;
        match &line.event {
            Event::Asked { request, .. } => {
                self.stats.asked = self.stats.asked.saturating_add(1);
                self.pending_requests.insert(*request, at_us);
                self.gap_from_us.get_or_insert(at_us);
            }
            Event::Answered {
                request, status, ..
            } => {
                let sent_us = self.pending_requests.remove(request);
                self.on_response(*status, sent_us.unwrap_or(at_us), at_us);
            }
            Event::Fault {
                fault,
                name,
                nodes,
                proof,
            } => {
                let index = self.stats.faults.len();
                self.fault_indexes.insert(*fault, index);
                self.open_faults.push(index);
                self.stats.faults.push(FaultImpact {
                    fault: *fault,
                    name: name.clone(),
                    nodes: nodes.clone(),
                    from_us: at_us,
                    to_us: None,
                    until_signed_us: None,
                    after_end_us: None,
                    proof: proof.clone(),
                });
            }
            Event::FaultEnded { fault } => {
                if let Some(index) = self.fault_indexes.get(fault)
                    && let Some(impact) = self.stats.faults.get_mut(*index)
                {
                    impact.to_us = Some(at_us);
                }
            }
            Event::Run { .. }
            | Event::Boot { .. }
            | Event::Ended { .. }
            | Event::Vote { .. }
            | Event::VoteDurable { .. }
            | Event::BecameLeader { .. }
            | Event::Durable { .. }
            | Event::SnapshotDurable { .. }
            | Event::Truncated { .. }
            | Event::Applied { .. }
            | Event::Membership { .. }
            | Event::StateHash { .. }
            | Event::OtherDisk { .. }
            | Event::Signed { .. }
            | Event::Part { .. }
            | Event::Bakers { .. }
            | Event::Traitor { .. }
            | Event::Combined { .. }
            | Event::Released { .. }
            | Event::Refused { .. }
            | Event::Proved { .. }
            | Event::OtherSigner { .. }
            | Event::OperatorAsked { .. }
            | Event::Decided { .. }
            | Event::OperatorReplied { .. }
            | Event::Healed { .. }
            | Event::WithoutOctezNode { .. }
            | Event::AttestedElsewhere { .. }
            | Event::EvidenceLost { .. }
            | Event::Paused { .. }
            | Event::ChainReadable { .. }
            | Event::State { .. } => {}
        }
    }

    fn on_response(&mut self, status: u16, sent_us: u64, at_us: u64) {
        match status {
            200 => {
                self.stats.signed = self.stats.signed.saturating_add(1);
                self.on_signature(sent_us, at_us);
            }
            400..500 => self.stats.refused = self.stats.refused.saturating_add(1),
            _ => self.stats.failed = self.stats.failed.saturating_add(1),
        }
    }

    /// Ends the current gap, and records the recovery time of every fault that started or ended
    /// before the request was sent.
    fn on_signature(&mut self, sent_us: u64, at_us: u64) {
        self.close_gap(at_us);
        if !self.pending_requests.is_empty() {
            self.gap_from_us = Some(at_us);
        }

        let faults = &mut self.stats.faults;
        self.open_faults.retain(|index| {
            let Some(impact) = faults.get_mut(*index) else {
                return false;
            };

            if sent_us >= impact.from_us && impact.until_signed_us.is_none() {
                impact.until_signed_us = Some(at_us.saturating_sub(impact.from_us));
            }
            if let Some(to_us) = impact.to_us
                && sent_us >= to_us
            {
                impact.after_end_us = Some(at_us.saturating_sub(to_us));
            }
            impact.after_end_us.is_none()
        });
    }

    fn close_gap(&mut self, at_us: u64) {
        let Some(from_us) = self.gap_from_us.take() else {
            return;
        };

        let gap = Gap {
            from_us,
            to_us: at_us,
        };
        if gap.duration_us() > self.stats.longest_gap.duration_us() {
            self.stats.longest_gap = gap;
        }
    }

    fn finish(mut self, end_us: u64) -> AvailabilityStats {
        self.close_gap(end_us);
        self.stats.unanswered = u64::try_from(self.pending_requests.len()).unwrap_or(u64::MAX);
        self.stats
    }
}
