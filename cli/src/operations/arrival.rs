//! Follows the keys as they arrive on other nodes.
//!
//! The time that this takes grows with the number of keys. A wait for a new node therefore counts
//! from its last progress, and never from its start.

use std::collections::BTreeMap;
use std::time::Duration;

use rules::NodeId;
use status::Status;
use tokio::time::Instant;

use crate::ui::Progress;
use crate::ui::prompt::singular_or_plural;

/// A status takes longer with many keys, so asking more often would slow their delivery.
pub(super) const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// Shows the operator how many keys have yet to arrive, and notices when they stop arriving.
pub(super) struct Arrival {
    activity: &'static str,
    progress: Progress,
    /// Keeping each node's maximum means that a node that comes and goes can't prolong the wait.
    most_usable_keys: BTreeMap<NodeId, usize>,
    last_progress: Instant,
}

impl Arrival {
    pub(super) fn start(activity: &'static str) -> Self {
        Self {
            activity,
            progress: Progress::start(activity),
            most_usable_keys: BTreeMap::new(),
            last_progress: Instant::now(),
        }
    }

    pub(super) fn observe(&mut self, status: &Status) {
        let mut missing = 0_usize;
        for node in status.nodes.iter().filter(|node| node.is_responsive()) {
            let usable = node.can_sign.values().filter(|can_sign| **can_sign).count();
            self.record(node.id, usable);
            missing = missing.max(node.unusable_keys().count());
        }

        let keys = singular_or_plural(missing, "key", "keys");
        let message = match missing {
            0 => self.activity.to_owned(),
            _ => format!("{}, with {missing} {keys} to go", self.activity),
        };
        self.progress.update(&message, None);
    }

    fn record(&mut self, node: NodeId, usable_keys: usize) {
        let most = self.most_usable_keys.get(&node);
        if most.is_none_or(|most| usable_keys > *most) {
            self.most_usable_keys.insert(node, usable_keys);
            self.last_progress = Instant::now();
        }
    }

    /// Returns the time since a node last appeared or gained a key.
    pub(super) fn stalled_for(&self) -> Duration {
        self.last_progress.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    #[tokio::test(start_paused = true)]
    async fn the_wait_counts_from_the_last_key_that_arrived() {
        let mut arrival = Arrival::start("Waiting");
        for usable_keys in 0..10 {
            advance(MINUTE).await;
            arrival.record(NodeId(1), 10);
            arrival.record(NodeId(2), usable_keys);
            assert_eq!(arrival.stalled_for(), Duration::ZERO);
        }

        // A node that restarts reports its old keys again, which isn't progress.
        for usable_keys in [9, 0, 9] {
            advance(MINUTE).await;
            arrival.record(NodeId(2), usable_keys);
        }
        assert_eq!(arrival.stalled_for(), 3 * MINUTE);
    }
}
