//! The signer's only interface to the replicated state.
//!
//! To sign a consensus message, call [`Replica::advance`] to raise the high watermark and obtain a
//! [`Grant`], sign the message in the grant, and pass the result to [`Replica::release`].
//!
//! An `AllowedConsensus` or `AllowedNonConsensus` is a message that has passed the key's policy
//! check.
//!
//! **Invariant:** permission to sign comes only from the outcome of an entry that this node
//! proposed, never from leadership, a lease, a metric or a clock. An unknown outcome is a failure
//! rather than a refusal, and never frees a level and round for another message (R5, R15).

mod grant;
#[cfg(feature = "mutants")]
mod mutants;
mod outstanding;
mod propose;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use grant::{
    AuthenticatedRequest, Grant, GrantDecision, PartialGrant, Permit, PermitDecision,
    ReleaseDecision, Released, SignatureError, Signed,
};
use outstanding::{Outstanding, Ticket};
pub use propose::{CommitError, Committed};
use rules::NodeId;
use rules::change::look_back::Gap;
use rules::command::{
    AUTO_MODE_FORMAT, Action, Advance, ApplyOutcome, OperatorCommand, PermitRequest, Proposal,
    Refusal,
};
use rules::mutant::{self, Mutant};
use rules::policy::{AllowedConsensus, AllowedNonConsensus};
use rules::state::SignatureMode;
use tezos::{ChainId, PublicKeyHash};
use tokio::time::Instant;

use crate::audit::Auditor;
use crate::state_machine::{Raft, StateReader, StateRef};

/// A handle for committing entries through this node and obtaining grants. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    raft: Raft,
    reader: StateReader,
    outstanding: Arc<Outstanding>,
    clock: Clock,
}

/// Returns the time since the Unix epoch. The signing rules use it to limit how fast levels can
/// rise, so a wrong clock can cause a refusal, but never double signing.
pub type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Returns a [`Clock`] that reads the system time.
#[must_use]
#[expect(
    clippy::disallowed_methods,
    reason = "this clock may refuse a request, but never allow one"
)]
pub fn system_clock() -> Clock {
    Arc::new(|| {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
    })
}

impl Replica {
    /// `reader` must belong to the state machine of `raft`. Every signature is reported to
    /// `auditor`.
    pub fn new(raft: Raft, reader: StateReader, auditor: Auditor, clock: Clock) -> Self {
        Self {
            raft,
            reader,
            outstanding: Outstanding::new(auditor),
            clock,
        }
    }

    pub fn auditor(&self) -> &Auditor {
        &self.outstanding.auditor
    }

    /// Proposes to raise the high watermark to a consensus message, and waits for the decision.
    ///
    /// # Errors
    /// Fails if the entry isn't known to be committed, in which case nothing may be signed.
    pub async fn advance(
        &self,
        allowed: AllowedConsensus,
        deadline: Instant,
    ) -> Result<GrantDecision, CommitError> {
        self.advance_with_mode(allowed, SignatureMode::Recorded, deadline)
            .await
    }

    /// Like [`Self::advance`], but also proposes a signature mode for a key in `auto` mode. The
    /// grant can have a different mode, because an earlier entry for the same message takes
    /// precedence.
    ///
    /// # Errors
    /// Fails if the entry isn't known to be committed, in which case nothing may be signed.
    pub async fn advance_with_mode(
        &self,
        allowed: AllowedConsensus,
        mode: SignatureMode,
        deadline: Instant,
    ) -> Result<GrantDecision, CommitError> {
        // A node that can't read an entry shuts down, so the format must be agreed before it is
        // used. Until then, we fall back to recording the signature, which only costs a second
        // commit.
        let skips_record =
            mode == SignatureMode::Deterministic && self.state().format >= AUTO_MODE_FORMAT;
        let mut proposed_mode = if skips_record {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        };
        if mutant::active(Mutant::KeystoreDecidesMode) {
            proposed_mode = SignatureMode::Recorded;
        }

        let ticket = self.register_request();
        let action = self.advance_action(&allowed, proposed_mode);
        let mut committed = self.commit(action, deadline).await?;

        // An entry just ahead of ours can add a second authorized key or activate the format for
        // redundant bakers. Ours is then refused for not identifying its baker, so rebuild it from
        // the state that we have applied by now.
        if committed.outcome == ApplyOutcome::Refused(Refusal::NotAuthenticated) {
            let action = self.advance_action(&allowed, proposed_mode);
            committed = Box::pin(self.commit(action, deadline)).await?;
        }

        if mutant::active(Mutant::KeystoreDecidesMode)
            && skips_record
            && let ApplyOutcome::Granted { signatures, .. } = &mut committed.outcome
        {
            *signatures = mode;
        }
        grant::decide(allowed, ticket, committed).await
    }

    /// Returns whether the rules would now refuse a message that they have granted before. This
    /// grants nothing and doesn't record who receives the message, so the retry must come from the
    /// same baker.
    ///
    /// # Errors
    /// Fails if the signature won't be recorded, and no quorum confirms that our state is current.
    pub async fn would_refuse_retry(
        &self,
        allowed: &AllowedConsensus,
        deadline: Instant,
    ) -> Result<bool, CommitError> {
        let mut outcome = self.dry_run_retry(allowed);

        // Our state could be stale. The rules also check a recorded signature's own entry, so we
        // spare it the barrier, which waits for the followers' disks and could cost the level. A
        // deposed leader can therefore still hand a retry a signature that was recorded before
        // `key disable` or `watermarks raise`, until that command has finished waiting for earlier
        // requests.
        if let ApplyOutcome::Granted { signatures, .. } = outcome
            && signatures != SignatureMode::Recorded
        {
            self.read_barrier(deadline).await?;
            outcome = self.dry_run_retry(allowed);
        }
        Ok(matches!(outcome, ApplyOutcome::Refused(_)))
    }

    /// Applies a retry's entry to a copy of the local state.
    fn dry_run_retry(&self, allowed: &AllowedConsensus) -> ApplyOutcome {
        // The time and the proposed mode matter only for a message above the high watermark.
        let proposal = Proposal {
            at_s: 0,
            action: self.advance_action(allowed, SignatureMode::Recorded),
        };
        let mut state = self.state().with_only_key(allowed.key().hash());
        rules::apply(&mut state, &proposal)
    }

    /// Builds the entry for a consensus message. It identifies the baker only if the applied state
    /// tracks this key's bakers separately.
    fn advance_action(&self, allowed: &AllowedConsensus, mode: SignatureMode) -> Action {
        let advance = Advance::new(allowed.key(), allowed.consensus());
        let baker = allowed
            .baker()
            .filter(|_| self.state().has_redundant_bakers(&advance.key));

        if mode == SignatureMode::Deterministic {
            return Action::AdvanceDeterministic { baker, advance };
        }
        match baker {
            Some(baker) => Action::AdvanceFor { baker, advance },
            None => Action::Advance(advance),
        }
    }

    /// Requests a permit for a message that has no high watermark, and waits for the decision.
    ///
    /// An operation or a proof of possession compiles:
    /// ```
    /// use {raft_store::replica::Replica, rules::policy::AllowedNonConsensus};
    /// async fn request(replica: Replica, allowed: AllowedNonConsensus) {
    ///     let _ = replica.permit(allowed, tokio::time::Instant::now()).await;
    /// }
    /// ```
    /// A consensus message does not:
    /// ```compile_fail,E0308
    /// use {raft_store::replica::Replica, rules::policy::AllowedConsensus};
    /// async fn request(replica: Replica, allowed: AllowedConsensus) {
    ///     let _ = replica.permit(allowed, tokio::time::Instant::now()).await;
    /// }
    /// ```
    ///
    /// The entry changes no state. Committing it orders the request with the operator's commands,
    /// so a deposed leader can't sign with a key that has since been disabled.
    ///
    /// # Errors
    /// Fails if the entry isn't known to be committed, in which case nothing may be signed.
    pub async fn permit(
        &self,
        allowed: AllowedNonConsensus,
        deadline: Instant,
    ) -> Result<PermitDecision, CommitError> {
        let ticket = self.register_request();
        let subject = allowed.subject();
        let request = PermitRequest {
            key: allowed.key().hash(),
            digest: subject.digest(),
            subject: subject.to_permit_subject(),
        };

        let committed = self.commit(Action::Permit(request), deadline).await?;
        grant::decide_permit(allowed, ticket, committed)
    }

    /// Makes a signature available for the reply.
    ///
    /// Unless the grant is [deterministic](SignatureMode::Deterministic), this first commits the
    /// signature, and returns whichever signature was recorded first for the message.
    ///
    /// # Errors
    /// Fails if the entry isn't known to be committed, in which case the signature is discarded.
    pub async fn release(
        &self,
        signed: Signed,
        deadline: Instant,
    ) -> Result<ReleaseDecision, CommitError> {
        let Some(record) = signed.to_record() else {
            return Ok(ReleaseDecision::Released(signed.release_unrecorded()));
        };

        let committed = self.commit(Action::Record(record), deadline).await?;
        signed.decide(committed).await
    }

    /// Commits an operator's command. Earlier requests can still be signed until every node has
    /// applied the entry and has nothing [outstanding](Self::lowest_outstanding_index) from before
    /// it.
    ///
    /// # Errors
    /// Fails if the entry isn't known to be committed. It is safe to retry the command.
    pub async fn propose(
        &self,
        command: OperatorCommand,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        self.commit(Action::Command(command), deadline).await
    }

    /// Tells every node that the chain shows no other signer in `gap`.
    ///
    /// # Errors
    /// Fails if the entry isn't known to be committed. It is safe to retry.
    pub async fn mark_clean(
        &self,
        key: PublicKeyHash,
        chain: ChainId,
        gap: Gap,
        deadline: Instant,
    ) -> Result<(), CommitError> {
        let mark = Action::Permit(gap.clean_mark(key, chain));
        self.commit(mark, deadline).await.map(drop)
    }

    pub fn node_id(&self) -> NodeId {
        *self.raft.node_id()
    }

    /// Locks this node's applied state for reading. It can lag behind the cluster's state.
    pub fn state(&self) -> StateRef<'_> {
        self.reader.state()
    }

    /// Returns a lower bound on the log index of every request that this node could still sign or
    /// release, including uncommitted ones. Returns `None` if no request is in progress.
    pub fn lowest_outstanding_index(&self) -> Option<u64> {
        self.outstanding.lowest()
    }

    /// Registers a request as outstanding. Call this before proposing its entry, or there would be
    /// a moment at which the entry is committed but the request isn't counted.
    fn register_request(&self) -> Ticket {
        let applied = self.state().applied().map_or(0, |id| id.index);
        // The entry has no index yet, but it must follow everything that is already applied. A
        // bound that is too low only makes an operator's command wait longer.
        self.outstanding.register(applied.saturating_add(1))
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("outstanding", &self.outstanding)
            .finish_non_exhaustive()
    }
}
