//! Reads the last blocks of each [gap](rules::change::look_back::Gap) in a key's attestations, and
//! pauses the key if they show another signer or are lost. [`rules::change::look_back`] explains why.
//!
//! The leader looks a gap up as soon as an attestation ends it, and votes never wait for the result.
//! A request for a block does wait, and does the reading itself if the lookup is outstanding.
//!
//! **Invariant:** a new block is granted only if every gap that the cluster remembers is clean, as is
//! the gap that the block itself would end. That merely lets the request proceed to the signing rules.

mod background;
mod blocks;
mod chain;
mod finding;
mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::replica::{CommitError, Replica};
use raft_store::state_machine::UnreadGaps;
use raft_store::types::EntryId;
use rules::change::look_back::{Pause, plan_pause};
use rules::command::ApplyOutcome;
use rules::mutant::{self, Mutant};
use rules::state::State;
use status::{Fault, LookBackObstacle, SuspectedSigner};
use tezos::message::ConsensusMessage;
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::{Instant, timeout};

use self::blocks::{Attempt, Blocks};
pub use self::chain::{Attesters, Chain};
use self::finding::{Finding, judge};
use self::reports::{PauseReason, Reports};
use crate::cluster::{Cluster, after};
use crate::config::Times;

/// How long a lookup can fail before the operator hears of it, unless it costs a block first. This
/// leaves octez-node time to restart, or to catch up after a short outage.
const FAILURE_GRACE_MINUTES: u32 = 5;

/// The look-back of a node that has an octez-node.
#[derive(Debug)]
pub struct LookBack {
    cluster: Cluster,
    times: Times,
    blocks: Blocks,
    /// The level of each key's last withheld block. The log knows nothing of the gap that it would
    /// have ended, but the operator must hear when blocks can be signed again.
    withheld_blocks: Mutex<BTreeMap<PublicKeyHash, Level>>,
    reports: Mutex<Reports>,
}

/// Whether a request can go on to the signing rules.
#[must_use]
pub(crate) enum Verdict {
    Proceed,
    Withhold(LookBackObstacle),
}

impl LookBack {
    /// Creates the look-back. [`Self::run`] must be running too.
    pub fn new(cluster: Cluster, chain: impl Chain + 'static, times: Times) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            times,
            blocks: Blocks::new(Box::new(chain)),
            withheld_blocks: Mutex::default(),
            reports: Mutex::default(),
        })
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
        if mutant::active(Mutant::BlockDoesNotWait) {
            return Ok(Verdict::Proceed);
        }
        if !self.knows_all_gaps(replica) {
            replica.read_barrier(deadline).await?;
        }

        let level = message.level_round().level;
        let mut attempt = Attempt::default();
        let lookup = self.look_up(replica, key, Some(level), &mut attempt);
        if timeout(time_for_lookup(deadline), lookup).await == Ok(Finding::Clean) {
            return Ok(Verdict::Proceed);
        }

        // The baker won't retry a withheld block. If this node has been cut off or is behind, the
        // request must fail instead, so that it can reach a leader that is able to sign.
        replica.read_barrier(deadline).await?;
        let finding = self.examine(replica, key, Some(level), &attempt);
        let Some(obstacle) = self.obstacle(finding) else {
            return Ok(Verdict::Proceed);
        };

        self.withheld_blocks.lock().insert(key, level);
        self.reports.lock().note_withheld_block(key, &obstacle);
        Ok(Verdict::Withhold(obstacle))
    }

    /// Returns the current pauses that this node has started because of another signer.
    pub(crate) fn suspected_signers(&self) -> BTreeMap<PublicKeyHash, SuspectedSigner> {
        self.reports.lock().suspected_signers()
    }

    /// Returns the first levels of the other pauses that this node has started.
    pub(crate) fn pauses_for_lost_evidence(&self) -> BTreeMap<PublicKeyHash, Level> {
        self.reports.lock().pauses_for_lost_evidence()
    }

    /// Reports one key whose blocks are being withheld.
    pub(crate) fn fault(&self) -> Option<Fault> {
        if !self.is_leader() {
            return None;
        }

        let grace = self.times.minute().saturating_mul(FAILURE_GRACE_MINUTES);
        let state = self.cluster.replica()?.state();
        self.reports.lock().fault(&state, grace)
    }

    fn is_leader(&self) -> bool {
        self.cluster.view().borrow().is_leader
    }

    /// A new leader may have yet to apply its predecessor's last entries.
    fn knows_all_gaps(&self, replica: &Replica) -> bool {
        let applied = replica.state().applied().map(EntryId::from);
        let view = self.cluster.view();
        let view = view.borrow();
        view.is_leader && applied.is_some_and(|applied| applied.term == view.term)
    }

    /// A block at or below the watermark is either a retry or bound to be refused.
    fn is_new_block(&self, state: &State, key: PublicKeyHash, message: &ConsensusMessage) -> bool {
        let chain = self.blocks.chain.id();
        if message.kind() != Kind::Block || message.chain() != chain {
            return false;
        }

        let key = state.keys.get(&key);
        key.and_then(|key| key.watermark(chain, Kind::Block)) < Some(message.level_round())
    }

    /// Reads a key's gaps, including the one before a requested `block`, and pauses it if necessary.
    ///
    /// A request doesn't wait for the background task to read the same blocks, because that task could
    /// be stuck on a connection from before octez-node recovered.
    async fn look_up(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &mut Attempt,
    ) -> Finding {
        let finding = self.read_gaps(replica, key, block, attempt).await;
        if !matches!(finding, Finding::OtherSigner { .. } | Finding::Lost(_)) {
            return finding;
        }

        // An outdated state could mistake another leader's signature for another signer's.
        let deadline = after(self.times.operator_deadline);
        if replica.read_barrier(deadline).await.is_ok() {
            self.pause(replica, key, block, attempt, deadline).await;
        }
        self.read_gaps(replica, key, block, attempt).await
    }

    /// Takes a key's lookups as far as `attempt` can.
    async fn read_gaps(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &mut Attempt,
    ) -> Finding {
        loop {
            match self.examine(replica, key, block, attempt) {
                Finding::Untried(levels) => self.blocks.read(levels, attempt).await,
                // A pause costs attestations, and is useless if its own blocks can't be read either.
                Finding::Lost(reason) => {
                    if mutant::active(Mutant::PauseWithoutBlocks) {
                        return Finding::Lost(reason);
                    }
                    if self.blocks.serves_newest(attempt).await {
                        return Finding::Lost(reason);
                    }
                    return Finding::Unreadable(reason);
                }
                finding @ (Finding::Clean
                | Finding::OtherSigner { .. }
                | Finding::Unreadable(_)) => return finding,
            }
        }
    }

    /// Judges a key's gaps by what has been read so far.
    fn examine(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &Attempt,
    ) -> Finding {
        let evidence = |level| self.blocks.evidence(key, level, attempt);
        judge(
            &self.gaps_of(replica, key, block),
            evidence,
            self.times.minute(),
        )
    }

    /// Returns the gaps that a key's blocks wait for.
    fn gaps_of(&self, replica: &Replica, key: PublicKeyHash, block: Option<Level>) -> UnreadGaps {
        let chain = self.blocks.chain.id();
        let block = self.waiting_block(key, block);
        let state = replica.state();
        if state.keys.get(&key).is_none_or(|key| key.is_stopped()) {
            return UnreadGaps::default();
        }

        let mut unread = state.unread_gaps(key, chain);
        let before_block = block.and_then(|level| state.gap_before_block(key, chain, level));
        unread.gaps.extend(before_block);
        unread
    }

    fn waiting_block(&self, key: PublicKeyHash, requested: Option<Level>) -> Option<Level> {
        requested.or_else(|| self.withheld_blocks.lock().get(&key).copied())
    }

    /// Starts an observation period, if the current state still calls for one. An edit that is refused
    /// or lost leaves the gaps unread, so the next attempt judges them again.
    async fn pause(
        &self,
        replica: &Replica,
        key: PublicKeyHash,
        block: Option<Level>,
        attempt: &Attempt,
        deadline: Instant,
    ) {
        // Plan first, so that the edit is refused if the key changes after it has been judged.
        let requested = self.waiting_block(key, block);
        let chain = self.blocks.chain.id();
        let pause =
            (replica.state().keys.get(&key)).and_then(|key| plan_pause(key, chain, requested));
        let Some(Pause {
            first_level,
            command,
        }) = pause
        else {
            return;
        };

        let attested_level = match self.examine(replica, key, block, attempt) {
            Finding::OtherSigner { attested_level } => {
                tracing::error!(
                    %key,
                    %attested_level,
                    %first_level,
                    "pausing this key because the chain shows that another signer attested with it; \
                     stop that signer now, or you could be slashed"
                );
                Some(attested_level)
            }
            Finding::Lost(reason) => {
                tracing::warn!(
                    %key,
                    %first_level,
                    %reason,
                    "pausing this key once, because an earlier gap can no longer be checked"
                );
                None
            }
            Finding::Clean | Finding::Untried(_) | Finding::Unreadable(_) => return,
        };

        // Record the reason first, because the edit can commit even if we never get a reply.
        let reason = PauseReason {
            first_level,
            attested_level,
        };
        self.reports.lock().note_pause(key, reason);

        let committed = self.cluster.propose(command, deadline).await;
        match committed.map(|committed| committed.outcome) {
            Ok(ApplyOutcome::Applied { .. }) => {}
            outcome => tracing::warn!(%key, ?outcome, "the key may not be paused yet"),
        }
    }

    fn obstacle(&self, finding: Finding) -> Option<LookBackObstacle> {
        let error = match finding {
            Finding::Clean => return None,
            Finding::OtherSigner { attested_level } => {
                return Some(LookBackObstacle::OtherSigner { attested_level });
            }
            Finding::Unreadable(error) | Finding::Lost(error) => error,
            Finding::Untried(_) => {
                let node = self.blocks.chain.name();
                format!("{node} did not serve the last blocks in time")
            }
        };
        Some(LookBackObstacle::OctezNode { error })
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
