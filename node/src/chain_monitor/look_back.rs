//! Reads the last blocks of each [gap](Gap) in a key's attestations, and starts an observation
//! period if they show another signer. [`rules::change::look_back`] makes the decisions.
//!
//! Every node keeps track of the gaps, but only the leader reads blocks. Results aren't shared, so a
//! new leader repeats the recent lookups. That can't start a second period, because the first one
//! has raised the key's first level so far that the gap's levels no longer count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft_store::replica::Replica;
use rules::change::look_back::{Gap, Observation, is_suspicious, plan_observation};
use rules::command::ApplyOutcome;
use rules::state::State;
use status::SuspectedSigner;
use tezos::{ChainId, Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use super::ChainMonitor;
use crate::cluster::{Cluster, after};
use crate::config::Times;
use crate::log_limiter::LogLimiter;
use crate::octez_node::{OctezError, OctezNode};

/// How soon a new gap is noticed. Every level until then could be the one with a block.
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// For how long a lookup is retried, which leaves octez-node time to catch up after a long outage.
const RETRY_MINUTES: u32 = 60;

impl ChainMonitor {
    /// Examines the recent gaps whenever this node is the leader, until aborted.
    pub(crate) async fn look_back(self, cluster: Cluster, node: OctezNode, times: Times) {
        let mut lookups = Lookups::default();
        let failure_log = LogLimiter::per_minute(1);
        let interval = times.witness_interval.min(GAP_CHECK_INTERVAL);
        loop {
            cluster.ticker().next(interval).await;
            let Some(replica) = cluster.replica() else {
                continue;
            };

            lookups.add_new(replica.state().last_gaps(node.chain()));
            let expired = lookups.expire(times.minute().saturating_mul(RETRY_MINUTES));
            self.forget_finished_periods(&replica.state(), node.chain());
            if !cluster.view().borrow().is_leader {
                continue;
            }

            let leader = Leader {
                monitor: &self,
                cluster: &cluster,
                replica,
                node: &node,
                times: &times,
            };
            leader.log_unfinished(&expired);
            leader.start_periods(&lookups).await;
            if let Err(error) = leader.read_blocks(&mut lookups).await {
                if failure_log.try_acquire() {
                    tracing::warn!(
                        error = error.message,
                        "cannot check whether another signer attested while this cluster did not; \
                         retrying for up to {RETRY_MINUTES} minutes"
                    );
                }
                sleep(times.witness_interval.saturating_sub(interval)).await;
            }
        }
    }

    /// Returns the reasons for the current observation periods that this node has started.
    pub(crate) fn suspected_signers(&self) -> BTreeMap<PublicKeyHash, SuspectedSigner> {
        self.shared.suspected_signers.lock().clone()
    }

    fn forget_finished_periods(&self, state: &State, chain: ChainId) {
        self.shared
            .suspected_signers
            .lock()
            .retain(|hash, suspected| {
                let key = state.keys.get(hash).filter(|key| key.enabled);
                key.and_then(|key| key.highest_watermark(chain))
                    .is_some_and(|highest| highest.level < suspected.first_level)
            });
    }
}

/// The steps that only the leader takes.
struct Leader<'a> {
    monitor: &'a ChainMonitor,
    cluster: &'a Cluster,
    replica: &'a Replica,
    node: &'a OctezNode,
    times: &'a Times,
}

impl Leader<'_> {
    /// Reads the outstanding blocks, newest first. One block is enough to act on, so a failure
    /// doesn't keep us from trying the others.
    async fn read_blocks(&self, lookups: &mut Lookups) -> Result<(), OctezError> {
        let wanted = lookups.wanted_levels(&self.replica.state(), self.node.chain());
        if wanted.is_empty() {
            return Ok(());
        }

        // Past blocks need neither a synced octez-node nor a correct clock, and either can be
        // missing after an outage. They must be from the right chain, though.
        self.node.check_chain().await?;

        let mut result = Ok(());
        for level in wanted.into_iter().rev() {
            match self.node.attesting_keys(level).await {
                Ok(keys) => {
                    lookups.record(level, &keys);
                    self.start_periods(lookups).await;
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }

    fn log_unfinished(&self, expired: &[Lookup]) {
        let state = self.replica.state();
        for lookup in expired {
            if lookup.wanted_levels(&state, self.node.chain()).count() > 0 {
                tracing::error!(
                    key = %lookup.key,
                    resumed_at = %lookup.gap.resumed_at,
                    "gave up reading the blocks from before this key resumed; make sure that no \
                     other signer is using it"
                );
            }
        }
    }

    /// Judges what the lookups have found against each key's current state. An edit that is refused
    /// or lost leaves the evidence standing, so the next call judges it again.
    async fn start_periods(&self, lookups: &Lookups) {
        for lookup in &lookups.recent {
            let Some(attested_level) = lookup.attested_level else {
                continue;
            };

            let observation = self.replica.state().keys.get(&lookup.key).and_then(|key| {
                plan_observation(key, self.node.chain(), lookup.gap, attested_level)
            });
            if let Some(observation) = observation {
                self.start_period(lookup.key, attested_level, observation)
                    .await;
            }
        }
    }

    async fn start_period(
        &self,
        key: PublicKeyHash,
        attested_level: Level,
        observation: Observation,
    ) {
        let Observation {
            first_level,
            command,
        } = observation;

        // Record the reason first, because the edit can commit even if we never get a reply.
        let suspected = SuspectedSigner {
            attested_level,
            first_level,
        };
        self.monitor
            .shared
            .suspected_signers
            .lock()
            .insert(key, suspected);
        tracing::error!(
            %key,
            %attested_level,
            %first_level,
            "pausing this key because the chain shows that another signer attested with it; stop \
             that signer now, or you could be slashed"
        );

        let deadline = after(self.times.operator_deadline);
        let committed = self.cluster.propose(command, deadline).await;
        match committed.map(|committed| committed.outcome) {
            Ok(ApplyOutcome::Applied { .. }) => {}
            outcome => tracing::warn!(%key, ?outcome, "the key may not be paused yet"),
        }
    }
}

/// The gaps that this node has seen, and what it has read about them.
#[derive(Default)]
struct Lookups {
    last_gaps: BTreeMap<PublicKeyHash, Gap>,
    recent: Vec<Lookup>,
}

struct Lookup {
    key: PublicKeyHash,
    gap: Gap,
    started_at: Instant,
    unread_levels: BTreeSet<Level>,
    /// The highest level of the gap that someone is known to have attested.
    attested_level: Option<Level>,
}

impl Lookups {
    fn add_new(&mut self, last_gaps: impl Iterator<Item = (PublicKeyHash, Gap)>) {
        for (key, gap) in last_gaps {
            if self.last_gaps.insert(key, gap) == Some(gap) {
                continue;
            }

            self.recent.push(Lookup {
                key,
                gap,
                started_at: Instant::now(),
                unread_levels: gap.last_levels().collect(),
                attested_level: None,
            });
        }
    }

    fn expire(&mut self, lifetime: Duration) -> Vec<Lookup> {
        self.recent
            .extract_if(.., |lookup| lookup.started_at.elapsed() >= lifetime)
            .collect()
    }

    /// Keys that return together need the same blocks, which are then read only once.
    fn wanted_levels(&self, state: &State, chain: ChainId) -> BTreeSet<Level> {
        self.recent
            .iter()
            .flat_map(|lookup| lookup.wanted_levels(state, chain))
            .collect()
    }

    fn record(&mut self, level: Level, attesting_keys: &BTreeSet<PublicKeyHash>) {
        for lookup in &mut self.recent {
            if lookup.unread_levels.remove(&level) && attesting_keys.contains(&lookup.key) {
                lookup.attested_level = lookup.attested_level.max(Some(level));
            }
        }
    }
}

impl Lookup {
    fn wanted_levels(&self, state: &State, chain: ChainId) -> impl Iterator<Item = Level> {
        let key = state.keys.get(&self.key);
        self.unread_levels
            .iter()
            .copied()
            .filter(move |level| key.is_some_and(|key| is_suspicious(key, chain, self.gap, *level)))
    }
}

#[cfg(test)]
mod tests;
