//! A *poll* refreshes the tallies from octez-node once a minute. This module begins it with the chain's.
//!
//! Access lists and proxies can block any RPC, so a failure only leaves its own figure unknown.

use std::time::Duration;

use tezos::message::is_known_protocol;

use crate::hello::tallies::{BakerTally, ChainTally, Tallies};
use crate::octez_node::OctezNode;
use crate::octez_node::delegate::CyclePosition;

/// How long to wait before retrying an RPC that is expensive or usually blocked.
pub(super) const RETRY_MINUTES: u32 = 60;

/// How often to refresh a baker's registration, power and DAL participation, and upcoming protocols.
pub(crate) const REFRESH_MINUTES: u32 = 5;

pub(super) struct Poll<'a> {
    pub(super) node: &'a OctezNode,
    pub(super) position: CyclePosition,
    pub(super) now_s: u64,
    /// The length of a minute, which tests shorten.
    pub(super) minute: Duration,
}

impl Poll<'_> {
    /// Returns whether this is the poll that comes closest to [`REFRESH_MINUTES`] after a reading.
    ///
    /// Polls pause while octez-node is down. If we counted them, one that keeps failing would let each
    /// reading expire before the next.
    pub(super) fn is_refresh_due(&self, read_at_s: u64) -> bool {
        // The clock may have been set back since.
        let age = Duration::from_secs(self.now_s.abs_diff(read_at_s));
        age.saturating_add(self.minute.div_f64(2.0)) >= self.minute.saturating_mul(REFRESH_MINUTES)
    }

    /// Updates the chain's tally. Returns `false` if octez-node is behind its head, because the other
    /// responses would then be stale too.
    pub(super) async fn update_chain(&self, tallies: &mut Tallies) -> bool {
        let id = self.node.chain();
        let cycle = self.position.cycle();
        if tallies.chain.take_if(|chain| chain.id != id).is_some() {
            for baker in tallies.bakers.values_mut() {
                **baker = BakerTally::default();
            }
        }

        let chain = (tallies.chain).get_or_insert_with(|| ChainTally::new(id, cycle));
        if !chain.set_head(self.position.level, self.now_s) {
            return false;
        }
        chain.set_cycle(cycle);
        if !self.is_refresh_due(chain.refreshed_at_s) {
            return true;
        }

        chain.refreshed_at_s = self.now_s;
        self.refresh_protocol(chain).await;
        if chain.cycle.length.is_none() {
            chain.cycle.length = self.node.cycle_length().await.ok();
        }
        if let Ok(minimum) = self.node.minimal_baking_power().await {
            chain.minimal_baking_power = Some(minimum);
        }
        true
    }

    async fn refresh_protocol(&self, chain: &mut ChainTally) {
        let head = self.position.level;
        let voted = self.node.upcoming_protocol(head).await;
        let user_activated = self.node.user_activated_upgrades().await;
        let overrides = self.node.protocol_overrides().await;

        // A failed RPC must not clear a warning that it raised earlier.
        let is_complete = voted.is_ok() && user_activated.is_ok() && overrides.is_ok();
        let earlier = chain.upcoming_protocol.take().filter(|_| !is_complete);

        let overrides = overrides.unwrap_or_default();
        let scheduled = voted
            .unwrap_or_default()
            .into_iter()
            .chain(user_activated.unwrap_or_default())
            .map(|(hash, first_level)| {
                (overrides.get(&hash).cloned().unwrap_or(hash), first_level)
            });

        // The tally has room for one protocol, so a known one must not hide an unknown one.
        chain.upcoming_protocol = earlier
            .into_iter()
            .chain(scheduled)
            .filter(|(_, first_level)| *first_level > head)
            .min_by_key(|(hash, first_level)| (is_known_protocol(hash), *first_level));
    }
}
