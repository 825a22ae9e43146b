//! Looks gaps up before a block needs them, and tells the cluster whether this node is able to.
//!
//! The leader shares each clean result through the log. While it can't read the chain, its followers
//! try the same lookups, so that it knows whether any of them would do better.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{TryStreamExt as _, stream};
use raft_store::replica::Replica;
use rules::change::look_back::Gap;
use rules::health::ChainAccess;
use rules::mutant::{self, Mutant};
use tezos::PublicKeyHash;
use tokio::time::sleep;

use super::LookBack;
use super::blocks::{Attempt, Evidence};
use super::finding::Finding;
use crate::cluster::after;
use crate::log_limiter::LogLimiter;

/// How soon a new gap is noticed.
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// If many keys return at once, their marks must not crowd their votes out of the log.
const CONCURRENT_MARKS_MAX: usize = 16;

impl LookBack {
    /// Works on the outstanding lookups until aborted.
    pub async fn run(self: Arc<Self>) {
        let failure_log = LogLimiter::per_minute(1);
        let interval = self.times.witness_interval.min(GAP_CHECK_INTERVAL);
        let mut lookups = ChainAccess::Working;
        loop {
            self.cluster.ticker().next(interval).await;
            let Some(replica) = self.cluster.replica() else {
                continue;
            };

            lookups = if self.is_leader() {
                self.lead(replica, &failure_log).await
            } else {
                self.follow(replica, lookups).await
            };
            self.forget_what_is_finished(replica);

            let access = if self.blocks.chain.was_current() {
                lookups
            } else {
                ChainAccess::Failing
            };
            self.cluster.set_chain_access(access);

            if lookups != ChainAccess::Working {
                sleep(self.times.witness_interval.saturating_sub(interval)).await;
            }
        }
    }

    /// Looks up every key, because one key's failure must not keep the others waiting.
    async fn lead(&self, replica: &Replica, failure_log: &LogLimiter) -> ChainAccess {
        let mut attempt = Attempt::default();
        let mut access = ChainAccess::Working;
        for key in enrolled_keys(replica) {
            let finding = self.look_up(replica, key, None, &mut attempt).await;
            if let Finding::Unreadable(_) = finding {
                access = ChainAccess::Failing;
            }

            let obstacle = self.obstacle(finding);
            self.reports.lock().note_lookup(key, obstacle.as_ref());
            match obstacle {
                None => drop(self.withheld_blocks.lock().remove(&key)),
                Some(obstacle) if failure_log.try_acquire() => tracing::warn!(
                    reason = %obstacle,
                    "blocks will be withheld until the look-back has ruled out another signer"
                ),
                Some(_) => {}
            }
        }

        self.mark_clean_gaps(replica).await;
        access
    }

    /// Tries the leader's lookups if that node is failing at them, or if this one was.
    async fn follow(&self, replica: &Replica, previous: ChainAccess) -> ChainAccess {
        self.withheld_blocks.lock().clear();
        let leader = {
            let view = self.cluster.view();
            let view = view.borrow();
            let leader = view.leader.and_then(|id| view.peers.get(&id));
            leader.map(|leader| Arc::clone(&leader.extensions))
        };
        if let Some(leader) = &leader {
            let faults = leader.diagnostics.iter().flat_map(|own| &own.faults);
            self.reports.lock().adopt(faults);
        }

        let is_leader_blind = leader.is_some_and(|leader| !leader.chain_access.can_read());
        if !is_leader_blind && previous != ChainAccess::Failing {
            return ChainAccess::Working;
        }

        if !self.could_look_back(replica, previous).await {
            return ChainAccess::Failing;
        }
        if is_leader_blind {
            return ChainAccess::Confirmed;
        }
        ChainAccess::Working
    }

    pub(super) async fn could_look_back(&self, replica: &Replica, previous: ChainAccess) -> bool {
        // Our last poll may be older than the leader's, even if we share its octez-node.
        if !self.blocks.chain.is_current().await {
            return false;
        }

        // The newest blocks stand for a gap that the next block will end. Downloading them once is
        // enough, because the leader may stay blind for good.
        let mut attempt = Attempt::default();
        if previous != ChainAccess::Confirmed && !self.blocks.serves_newest(&mut attempt).await {
            return false;
        }

        for key in enrolled_keys(replica) {
            if let Finding::Unreadable(_) = self.read_gaps(replica, key, None, &mut attempt).await {
                return false;
            }
        }
        true
    }

    /// Tells the other nodes about each gap whose levels have all been read, and show nobody.
    async fn mark_clean_gaps(&self, replica: &Replica) {
        if mutant::active(Mutant::CleanGapNotShared) {
            return;
        }

        let chain = self.blocks.chain.id();
        let mut clean_gaps = Vec::new();
        for key in enrolled_keys(replica) {
            let unread = replica.state().unread_gaps(key, chain);
            let clean = unread
                .gaps
                .into_iter()
                .filter(|gap| self.is_clean(key, *gap));
            clean_gaps.extend(clean.map(|gap| Ok((key, gap))));
        }

        let deadline = after(self.times.operator_deadline);
        let mark = |(key, gap)| replica.mark_clean(key, chain, gap, deadline);
        let marked = stream::iter(clean_gaps).try_for_each_concurrent(CONCURRENT_MARKS_MAX, mark);
        // A gap that stays unread is tried again, by this leader or the next.
        marked.await.ok();
    }

    fn is_clean(&self, key: PublicKeyHash, gap: Gap) -> bool {
        gap.levels().all(|level| {
            let evidence = self.blocks.evidence(key, level, &Attempt::default());
            matches!(evidence, Evidence::NotAttested)
        })
    }

    fn forget_what_is_finished(&self, replica: &Replica) {
        let chain = self.blocks.chain.id();
        let mut wanted = BTreeSet::new();
        for key in enrolled_keys(replica) {
            let unread = self.gaps_of(replica, key, None);
            wanted.extend(unread.gaps.into_iter().flat_map(Gap::levels));
        }
        self.blocks.retain(&wanted);

        let state = replica.state();
        self.reports.lock().forget_finished_pauses(&state, chain);
    }
}

fn enrolled_keys(replica: &Replica) -> Vec<PublicKeyHash> {
    replica.state().keys.keys().copied().collect()
}
