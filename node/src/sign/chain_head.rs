//! Refuses levels that the chain has not reached, if this node knows an octez-node.
//!
//! **Invariant:** the head of the chain only refuses, and never allows anything. Without a current
//! head, the node signs as if it knew no octez-node.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use rules::command::Refusal;
use rules::state::EnrolledKey;
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, Level, LevelRound};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::config::Times;
use crate::metrics::Faults;
use crate::metrics::Metrics;
use crate::octez_node::OctezNode;

/// How far above the head a message may be. A synced octez-node is up to 90 seconds behind, which is 90
/// levels on the fastest test networks.
const LEVELS_AHEAD_MAX: u32 = 100;

/// The other ten levels may pass between two requests.
const LEVELS_PER_POLL: u32 = 10;

/// The head of the chain, as far as this node knows it. At first it knows nothing, and refuses
/// nothing. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ChainHead(watch::Sender<Option<(ChainId, Level)>>);

impl ChainHead {
    /// Keeps asking an octez-node: at most once in a `witness_interval`, and once a minute on Mainnet. Runs until it is
    /// aborted.
    pub async fn watch(self, node: OctezNode, times: Times, metrics: Arc<Metrics>, faults: Faults) {
        let interval = times.witness_interval;
        let mut pause = interval;
        let level = Gauge::<i64>::default();
        let help = "Level of the chain's head, 0 if the octez-node does not respond or is behind";
        metrics.register_one("chain_head_level", help, &level);
        loop {
            let read = node.head().await;
            faults.set_source("octez_node", read.as_ref().err().map(ToString::to_string));
            let head = read.ok();
            level.set(head.map_or(0, |(_, level)| level.get().into()));
            let before = self.0.send_replace(head);
            let rise = head.zip(before).map_or(0, |((_, now), (_, then))| {
                now.get().saturating_sub(then.get())
            });
            let next = pause.saturating_mul(LEVELS_PER_POLL).checked_div(rise);
            // It only doubles, because a short pause says little about the speed of the chain.
            let longest = pause.saturating_mul(2).min(times.minute());
            pause = next.map_or(interval, |next| next.clamp(interval, longest));
            sleep(pause).await;
        }
    }

    /// Returns the level, if the octez-node was synced and on the right chain when it was last asked.
    pub(crate) fn level(&self) -> Option<Level> {
        self.0.borrow().map(|(_, level)| level)
    }

    /// Returns a refusal if the message is for a level that the chain reaches much later. If the key has
    /// signed such a level already, the head is wrong.
    #[must_use]
    pub fn refuses(
        &self,
        message: &ConsensusMessage,
        key: Option<&EnrolledKey>,
    ) -> Option<Refusal> {
        let (chain, head) = (*self.0.borrow())?;
        let requested = message.level_round();
        let is_above =
            |at: LevelRound| at.level.get() > head.get().saturating_add(LEVELS_AHEAD_MAX);
        let watermarks = Kind::ALL
            .iter()
            .filter_map(|kind| key?.watermarks.get(&(chain, *kind)));
        let mut granted = watermarks.filter(|watermark| watermark.granted().0.is_some());
        let is_refused = message.chain() == chain
            && is_above(requested)
            && !granted.any(|watermark| is_above(watermark.level_round));
        is_refused.then_some(Refusal::AboveHead { requested, head })
    }
}
