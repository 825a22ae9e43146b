//! Turns the entries that this node commits into permission to sign.
//!
//! **Invariant:** permission comes only from the result of this node's own committed entry, not
//! from leadership, a lease, a metric or a clock. An unknown result is a failure, never a refusal,
//! and frees no level and round (R5, R15).

mod grant;
#[cfg(feature = "mutants")]
mod mutants;
mod outstanding;
mod propose;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use grant::{
    BakerRequest, Grant, GrantDecision, PartGrant, Permit, PermitDecision, ReleaseDecision,
    Released, SignatureError, Signed,
};
use outstanding::{Outstanding, Ticket};
pub use propose::{CommitError, Committed};
use rules::command::{
    AUTO_FORMAT, Action, Advance, ApplyOutcome, OperatorCommand, PermitRequest, Refusal,
};
use rules::policy::{AllowedConsensus, AllowedOther};
use rules::state::SignatureMode;
use tokio::time::Instant;

use crate::audit::Auditor;
use crate::state_machine::{Raft, StateReader, StateRef};

/// This node's replica of the Raft state. It commits entries and issues grants. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    raft: Raft,
    reader: StateReader,
    outstanding: Arc<Outstanding>,
    clock: Clock,
}

/// A clock that returns the time since 1970. It limits how fast levels rise, and allows nothing.
pub type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Returns the clock of this machine.
#[must_use]
#[expect(
    clippy::disallowed_methods,
    reason = "this clock may refuse a request, but never allow one"
)]
pub fn system_clock() -> Clock {
    Arc::new(|| {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        since.unwrap_or_default()
    })
}

impl Replica {
    /// Creates a replica. `reader` reads the state machine of `raft`, and `auditor` gets an event
    /// for every signature.
    pub fn new(raft: Raft, reader: StateReader, auditor: Auditor, clock: Clock) -> Self {
        Self {
            raft,
            reader,
            outstanding: Outstanding::new(auditor),
            clock,
        }
    }

    /// Returns the auditor.
    pub fn auditor(&self) -> &Auditor {
        &self.outstanding.auditor
    }

    /// Requests a grant for a consensus message. Waits until a majority has stored the entry.
    ///
    /// # Errors
    /// Returns an error if the entry is not known to be committed. Nothing may be signed then.
    pub async fn advance(
        &self,
        allowed: AllowedConsensus,
        deadline: Instant,
    ) -> Result<GrantDecision, CommitError> {
        self.advance_proposing(allowed, SignatureMode::Recorded, deadline)
            .await
    }

    /// Like [`Self::advance`], but proposes a mode for an automatic key. The grant may have the other
    /// mode, because an earlier entry for the same message takes precedence.
    ///
    /// # Errors
    /// Returns an error if the entry is not known to be committed. Nothing may be signed then.
    pub async fn advance_proposing(
        &self,
        allowed: AllowedConsensus,
        mode: SignatureMode,
        deadline: Instant,
    ) -> Result<GrantDecision, CommitError> {
        // A node that can't read an entry shuts down, so the format must be agreed before it is used.
        let skips_record =
            mode == SignatureMode::Deterministic && self.state().format >= AUTO_FORMAT;
        let decides_locally = rules::mutant::active(rules::mutant::Mutant::KeystoreDecidesMode);
        let ticket = self.ticket();
        let action = || {
            let advance = Advance::new(allowed.key(), allowed.consensus());
            match allowed
                .baker()
                .filter(|_| self.state().tells_bakers_apart(&advance.key))
            {
                baker if skips_record && !decides_locally => {
                    Action::AdvanceDeterministic { baker, advance }
                }
                Some(baker) => Action::AdvanceFor { baker, advance },
                None => Action::Advance(advance),
            }
        };
        let mut committed = self.commit(action(), deadline).await?;
        // The second authorized key, or the format for it, was committed just before this entry.
        if committed.outcome == ApplyOutcome::Refused(Refusal::NotAuthenticated) {
            committed = Box::pin(self.commit(action(), deadline)).await?;
        }
        if skips_record
            && decides_locally
            && let ApplyOutcome::Granted { signatures, .. } = &mut committed.outcome
        {
            *signatures = mode;
        }
        grant::decide(allowed, ticket, committed)
    }

    /// Requests a permit for another message. Waits until a majority has stored the entry.
    ///
    /// An operation or a proof of possession compiles:
    /// ```
    /// use {raft_store::replica::Replica, rules::policy::AllowedOther};
    /// async fn request(replica: Replica, allowed: AllowedOther) {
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
    /// # Errors
    /// Returns an error if the entry is not known to be committed. Nothing may be signed then.
    pub async fn permit(
        &self,
        allowed: AllowedOther,
        deadline: Instant,
    ) -> Result<PermitDecision, CommitError> {
        let ticket = self.ticket();
        let (key, subject) = (allowed.key().hash(), allowed.subject());
        let request = PermitRequest {
            key,
            digest: subject.digest(),
            subject: subject.permitted(),
        };
        let committed = self.commit(Action::Permit(request), deadline).await?;
        grant::decide_permit(allowed, ticket, committed)
    }

    /// Releases a signature. If the key has [recorded](SignatureMode::Recorded)
    /// signatures, this first commits it, and returns the one that was recorded first.
    ///
    /// # Errors
    /// Returns an error if the entry is not known to be committed. Nothing may be released then.
    pub async fn release(
        &self,
        signed: Signed,
        deadline: Instant,
    ) -> Result<ReleaseDecision, CommitError> {
        match signed.to_record() {
            None => Ok(ReleaseDecision::Released(signed.released())),
            Some(record) => {
                let committed = self.commit(Action::Record(record), deadline).await?;
                signed.decide(committed)
            }
        }
    }

    /// Commits an operator's command. Earlier requests can still be signed until every node has
    /// applied the entry and has nothing [outstanding](Self::outstanding) from before it.
    ///
    /// # Errors
    /// Returns an error if the entry is not known to be committed. It is safe to repeat the
    /// command.
    pub async fn propose(
        &self,
        command: OperatorCommand,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        self.commit(Action::Command(command), deadline).await
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> u64 {
        *self.raft.node_id()
    }

    /// Returns the applied state of this node.
    pub fn state(&self) -> StateRef<'_> {
        self.reader.state()
    }

    /// Returns the lowest log index that a grant, permit or signature on this node can have, also
    /// for requests that are not committed yet.
    pub fn outstanding(&self) -> Option<u64> {
        self.outstanding.lowest()
    }

    /// Takes a ticket before the entry is proposed, so that every grant is counted.
    fn ticket(&self) -> Ticket {
        let applied = self.state().applied().map_or(0, |id| id.index);
        Outstanding::take(&self.outstanding, applied.saturating_add(1))
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("outstanding", &self.outstanding)
            .finish_non_exhaustive()
    }
}
