//! Detects that octez-node's head has stopped advancing.
//!
//! A stalled octez-node still claims to be synced for up to 90 seconds, during which an unchanged
//! count of missed attestations proves nothing.

use std::time::Duration;

use tezos::Level;
use tokio::time::Instant;

use crate::hello::tallies::ChainTally;
use crate::octez_node::OctezNode;

/// A head that is unchanged for this many polling intervals has stalled. By default, that is
/// 17.5 s, or about three levels.
const STALL_INTERVALS: f64 = 3.5;

/// What the current leader has seen of the head, on behalf of all keys.
pub(super) struct StallDetector {
    timeout: Duration,
    read_at: Instant,
    last_head: Option<SeenHead>,
    /// Unknown until there are two heads to compare.
    is_stalled: Option<bool>,
}

#[derive(Clone, Copy)]
struct SeenHead {
    level: Level,
    first_seen_at: Instant,
}

impl StallDetector {
    pub(super) fn new(witness_interval: Duration) -> Self {
        Self {
            timeout: witness_interval.mul_f64(STALL_INTERVALS),
            read_at: Instant::now(),
            last_head: None,
            is_stalled: None,
        }
    }

    pub(super) fn record(&mut self, head: Level) {
        self.read_at = Instant::now();
        if let Some(previous) = self.last_head {
            if previous.level == head {
                if previous.first_seen_at.elapsed() >= self.timeout {
                    self.is_stalled = Some(true);
                }
                return;
            }
            self.is_stalled = Some(false);
        }

        self.last_head = Some(SeenHead {
            level: head,
            first_seen_at: self.read_at,
        });
    }

    /// Writes the verdict to the chain's tally. A new leader keeps its predecessor's until it has its own.
    pub(super) async fn mark(&mut self, node: &OctezNode, tally: &mut ChainTally) {
        // The timeout also spaces out our requests, so that only alternate checks of a quiet key
        // read the head. Doing so in all of them would cost over 2 MB a day.
        if self.read_at.elapsed() >= self.timeout
            && let Ok(position) = node.cycle_position().await
        {
            self.record(position.level);
        }
        tally.is_stalled = self.is_stalled.unwrap_or(tally.is_stalled);
    }
}

#[cfg(test)]
mod tests {
    use test_kit::octez_node::MockOctezNode;
    use tezos::ChainId;

    use super::*;

    #[tokio::test]
    async fn a_stall_lasts_until_the_head_advances() {
        let chain = MockOctezNode::start(ChainId::MAINNET, 100);
        let node: OctezNode = chain.head().parse().unwrap();
        let cycle = node.cycle_position().await.unwrap().cycle();
        let mut tally = ChainTally::new(ChainId::MAINNET, cycle);
        let mut detector = StallDetector::new(Duration::ZERO);

        for (level, is_stalled) in [(100, false), (100, true), (101, false)] {
            chain.facts().level = level;
            detector.mark(&node, &mut tally).await;
            assert_eq!(tally.is_stalled, is_stalled, "at level {level}");
        }

        // A regular poll can follow a check before the next block is due.
        detector.timeout = Duration::from_secs(17);
        detector.record(Level::new(101).unwrap());
        detector.mark(&node, &mut tally).await;
        assert!(!tally.is_stalled);
    }
}
