//! Reads the last blocks of each [gap](rules::change::look_back::Gap) in a key's attestations, and
//! pauses the key if they show another signer. [`rules::change::look_back`] makes the decisions.
//!
//! The leader looks a gap up as soon as an attestation ends it, and votes never wait for the result.
//! A request for a block does wait, and does the reading itself if the lookup is outstanding.
//!
//! **Invariant:** a block that follows a gap is granted only after a finished lookup that shows no
//! other signer. Such a lookup merely lets the request proceed to the signing rules.
//!
//! Results are neither stored nor shared, so a new leader repeats the lookup for each key's last
//! gap, unless a block has been granted since. That can't start a second pause, because the first
//! one has raised the key's first level so far that the gap's levels no longer count.

mod attempt;
mod lookups;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use raft_store::replica::{CommitError, Replica};
use rules::change::look_back::{Observation, plan_observation};
use rules::command::ApplyOutcome;
use rules::state::State;
use status::{Fault, LookBackObstacle, SuspectedSigner};
use tezos::message::ConsensusMessage;
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::{Instant, sleep, timeout};

use self::attempt::Attempt;
use self::lookups::{Finding, Lookups};
use crate::cluster::{Cluster, after};
use crate::config::Times;
use crate::log_limiter::LogLimiter;
use crate::octez_node::OctezNode;

/// How soon a new gap is noticed.
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a lookup can fail before the operator hears of it, unless it costs a block first. This
/// leaves octez-node time to restart, or to catch up after a short outage.
const FAILURE_GRACE_MINUTES: u32 = 5;

/// The look-back of a node that has an octez-node.
#[derive(Debug)]
pub struct LookBack {
    cluster: Cluster,
    node: OctezNode,
    times: Times,
    lookups: Mutex<Lookups>,
    failures: Mutex<BTreeMap<PublicKeyHash, Failure>>,
    suspected_signers: Mutex<BTreeMap<PublicKeyHash, SuspectedSigner>>,
}

/// What keeps a key's lookups from ending with a clean result.
#[derive(Debug)]
struct Failure {
    obstacle: LookBackObstacle,
    since: Instant,
    /// Whether a block has been withheld, or an earlier leader was already reporting this failure.
    is_urgent: bool,
}

/// Whether a request can go on to the signing rules.
#[must_use]
pub(crate) enum Verdict {
    Proceed,
    Withhold(LookBackObstacle),
}

impl LookBack {
    pub(crate) fn new(cluster: Cluster, node: OctezNode, times: Times) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            node,
            times,
            lookups: Mutex::default(),
            failures: Mutex::default(),
            suspected_signers: Mutex::default(),
        })
    }

    /// Works on the outstanding lookups whenever this node is the leader, until aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        let failure_log = LogLimiter::per_minute(1);
        let interval = self.times.witness_interval.min(GAP_CHECK_INTERVAL);
        loop {
            self.cluster.ticker().next(interval).await;
            let Some(replica) = self.cluster.replica() else {
                continue;
            };

            self.forget_finished_pauses(&replica.state());
            if !self.is_leader() {
                *self.lookups.lock() = Lookups::default();
                self.adopt_leaders_failure();
                continue;
            }

            if let Err(obstacle) = self.look_up_all_keys(replica).await {
                if failure_log.try_acquire() {
                    tracing::warn!(
                        reason = %obstacle,
                        "blocks will be withheld until the look-back has ruled out another signer"
                    );
                }
                sleep(self.times.witness_interval.saturating_sub(interval)).await;
            }
        }
    }

    /// Holds a block back until its key's lookups have finished, but leaves time to sign it before
    /// `deadline`. Any other message proceeds at once.
    ///
    /// A block also proceeds if this has paused its key, because the rules then refuse it.
    pub(crate) async fn check(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        message: &ConsensusMessage,
        deadline: Instant,
    ) -> Result<Verdict, CommitError> {
        if !self.is_new_block(&replica.state(), key, message) {
            return Ok(Verdict::Proceed);
        }

        let block = Some(message.level_round().level);
        let mut attempt = Attempt::default();
        let lookup = self.look_up(replica, key, block, &mut attempt);
        if timeout(time_for_lookup(deadline), lookup).await == Ok(Ok(())) {
            return Ok(Verdict::Proceed);
        }

        // The baker won't retry a withheld block. If this node has been cut off or is behind, the
        // request must fail instead, so that it can reach a leader that is able to sign.
        replica.read_barrier(deadline).await?;
        let finding = self.examine(replica, key, block, &attempt);
        let Err(obstacle) = self.conclude(key, finding) else {
            return Ok(Verdict::Proceed);
        };

        if let Some(failure) = self.failures.lock().get_mut(&key) {
            failure.is_urgent = true;
        }
        Ok(Verdict::Withhold(obstacle))
    }

    /// Returns the reasons for the current pauses that this node has started.
    pub(crate) fn suspected_signers(&self) -> BTreeMap<PublicKeyHash, SuspectedSigner> {
        self.suspected_signers.lock().clone()
    }

    /// Reports one key whose blocks are being withheld. Any others usually share its obstacle.
    pub(crate) fn fault(&self) -> Option<Fault> {
        if !self.is_leader() {
            return None;
        }

        let grace = self.times.minute().saturating_mul(FAILURE_GRACE_MINUTES);
        let state = self.cluster.replica()?.state();
        let can_bake = |key| {
            let enrolled = state.keys.get(key);
            enrolled.is_some_and(|enrolled| enrolled.policy.kinds.contains(&Kind::Block))
        };

        let failures = self.failures.lock();
        let (key, failure) = failures.iter().find(|(key, failure)| {
            can_bake(key) && (failure.is_urgent || failure.since.elapsed() >= grace)
        })?;
        Some(Fault::BlocksWithheld {
            key: *key,
            obstacle: failure.obstacle.clone(),
        })
    }

    fn is_leader(&self) -> bool {
        self.cluster.view().borrow().is_leader
    }

    /// Mirrors the leader's report, so that a failover doesn't resolve its alert. If this node takes
    /// over, only a successful lookup of its own does.
    fn adopt_leaders_failure(&self) {
        let extensions = {
            let view = self.cluster.view();
            let view = view.borrow();
            let Some(leader) = view.leader.and_then(|id| view.peers.get(&id)) else {
                return;
            };
            Arc::clone(&leader.extensions)
        };

        let mut failures = self.failures.lock();
        failures.clear();
        for fault in extensions.diagnostics.iter().flat_map(|own| &own.faults) {
            if let Fault::BlocksWithheld { key, obstacle } = fault {
                let failure = Failure {
                    obstacle: obstacle.clone(),
                    since: Instant::now(),
                    is_urgent: true,
                };
                failures.insert(*key, failure);
            }
        }
    }

    /// A block at or below the watermark is either a retry or bound to be refused.
    fn is_new_block(&self, state: &State, key: PublicKeyHash, message: &ConsensusMessage) -> bool {
        let chain = self.node.chain();
        if message.kind() != Kind::Block || message.chain() != chain {
            return false;
        }

        let key = state.keys.get(&key);
        key.and_then(|key| key.watermark(chain, Kind::Block)) < Some(message.level_round())
    }

    /// Returns the last obstacle, because one key's failure must not keep the others waiting.
    async fn look_up_all_keys(&self, replica: &Replica) -> Result<(), LookBackObstacle> {
        let keys: Vec<_> = replica.state().keys.keys().copied().collect();
        let mut attempt = Attempt::default();
        let mut result = Ok(());
        for key in keys {
            result = self
                .look_up(replica, key, None, &mut attempt)
                .await
                .and(result);
        }
        result
    }

    /// Takes a key's lookups as far as `attempt` can, including the one for a requested `block`.
    ///
    /// A request doesn't wait for the background task to read the same blocks, because that task could
    /// be stuck on a connection from before octez-node recovered.
    async fn look_up(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &mut Attempt,
    ) -> Result<(), LookBackObstacle> {
        while let Finding::Unread(levels) = self.examine(replica, key, block, attempt) {
            self.read_blocks(levels, attempt).await;
        }
        if let Finding::OtherSigner { .. } = self.examine(replica, key, block, attempt) {
            self.pause(replica, key, block, attempt).await;
        }
        self.conclude(key, self.examine(replica, key, block, attempt))
    }

    fn examine(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &Attempt,
    ) -> Finding {
        let state = replica.state();
        let chain = self.node.chain();
        let Some(enrolled) = state.keys.get(&key) else {
            return Finding::Clean;
        };

        let mut lookups = self.lookups.lock();
        let lookups = lookups.of(key);
        lookups.follow_attestations(state.unsettled_gap(key, chain));
        lookups.follow_block(block, |level| state.gap_before_block(key, chain, level));
        lookups.finding(enrolled, chain, attempt)
    }

    /// Reads the blocks with the attestations for `levels` concurrently. Each result is recorded as
    /// it arrives, because a request can run out of time.
    async fn read_blocks(&self, levels: Vec<Level>, attempt: &mut Attempt) {
        let head = attempt.head(&self.node).await;
        let read = async |level| {
            let keys = attempt::attesting_keys(&self.node, level, head.clone()?).await?;
            self.lookups.lock().record(level, &keys);
            Ok(())
        };

        let results = join_all(levels.iter().copied().map(read)).await;
        for (level, result) in levels.into_iter().zip(results) {
            if let Err(unread) = result {
                attempt.skip(level, unread);
            }
        }
    }

    /// Starts an observation period. An edit that is refused or lost leaves the evidence standing,
    /// so the next attempt judges it again.
    async fn pause(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &Attempt,
    ) {
        // An outdated state could mistake another leader's signature for another signer's.
        let deadline = after(self.times.operator_deadline);
        if replica.read_barrier(deadline).await.is_err() {
            return;
        }
        let Finding::OtherSigner {
            gap,
            attested_level,
        } = self.examine(replica, key, block, attempt)
        else {
            return;
        };

        let requested = self.lookups.lock().of(key).requested_block();
        let observation = replica.state().keys.get(&key).and_then(|enrolled| {
            plan_observation(enrolled, self.node.chain(), gap, attested_level, requested)
        });
        let Some(Observation {
            first_level,
            command,
        }) = observation
        else {
            return;
        };

        // Record the reason first, because the edit can commit even if we never get a reply.
        let suspected = SuspectedSigner {
            attested_level,
            first_level,
        };
        self.suspected_signers.lock().insert(key, suspected);
        tracing::error!(
            %key,
            %attested_level,
            %first_level,
            "pausing this key because the chain shows that another signer attested with it; stop \
             that signer now, or you could be slashed"
        );

        let committed = self.cluster.propose(command, deadline).await;
        match committed.map(|committed| committed.outcome) {
            Ok(ApplyOutcome::Applied { .. }) => {}
            outcome => tracing::warn!(%key, ?outcome, "the key may not be paused yet"),
        }
    }

    /// Turns a finding into a result, and keeps track of how long the key's lookups have failed.
    fn conclude(&self, key: PublicKeyHash, finding: Finding) -> Result<(), LookBackObstacle> {
        let node = &self.node;
        let obstacle = match finding {
            Finding::Clean => {
                self.failures.lock().remove(&key);
                return Ok(());
            }
            Finding::OtherSigner { attested_level, .. } => {
                LookBackObstacle::OtherSigner { attested_level }
            }
            Finding::Unreadable(error) => LookBackObstacle::OctezNode { error },
            Finding::Unread(_) => LookBackObstacle::OctezNode {
                error: format!("{} did not serve the last blocks in time", node.name()),
            },
        };

        self.failures
            .lock()
            .entry(key)
            .and_modify(|failure| failure.obstacle = obstacle.clone())
            .or_insert_with(|| Failure {
                obstacle: obstacle.clone(),
                since: Instant::now(),
                is_urgent: false,
            });
        Err(obstacle)
    }

    fn forget_finished_pauses(&self, state: &State) {
        self.suspected_signers.lock().retain(|hash, suspected| {
            let key = state.keys.get(hash).filter(|key| key.enabled);
            key.and_then(|key| key.highest_watermark(self.node.chain()))
                .is_some_and(|highest| highest.level < suspected.first_level)
        });
    }
}

/// Leaves a third of the remaining time for the grant and the signature. A fixed reserve would leave
/// the lookup no time after a failover.
fn time_for_lookup(deadline: Instant) -> Duration {
    let remaining = deadline.saturating_duration_since(Instant::now());
    remaining.mul_f64(2.0 / 3.0)
}

#[cfg(test)]
mod tests;
