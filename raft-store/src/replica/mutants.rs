//! Deliberate bugs that bypass the commit, used to prove that the fault tests detect them. See
//! [`rules::mutant`].

use openraft::async_runtime::WatchReceiver as _;
use rules::command::{Action, ApplyOutcome, OperatorCommand, Proposal};
use rules::mutant::{Mutant, active};
use tokio::time::Instant;

use super::Replica;
use super::propose::{CommitError, Committed};
use crate::runtime;
use crate::types::EntryId;

impl Replica {
    /// Returns the active mutant's result for `action`, or `None` to commit the action normally.
    pub(super) async fn commit_with_mutant(
        &self,
        action: &Action,
        deadline: Instant,
    ) -> Option<Result<Committed, CommitError>> {
        let is_advance = action.advance().is_some();
        match action {
            _ if is_advance && active(Mutant::ReleaseBeforeCommit) && self.is_leader() => {
                let outcome = self.apply_to_copy(action);
                Some(Ok(self.commit_in_background(action, outcome, deadline)))
            }
            _ if is_advance && active(Mutant::DecisionFromLocalState) => {
                let outcome = self.apply_to_copy(action);
                let committed = self.commit_action(action.clone(), deadline).await;
                Some(committed.map(|Committed { entry, .. }| Committed { entry, outcome }))
            }
            _ if is_advance && active(Mutant::FollowerSigns) && !self.is_leader() => {
                let entry = self.state().applied()?.into();
                let outcome = self.apply_to_copy(action);
                Some(Ok(Committed { entry, outcome }))
            }
            Action::Command(OperatorCommand::Disable { generation, .. })
                if active(Mutant::DisableAnsweredBeforeCommitted) && self.is_leader() =>
            {
                let generation = generation.saturating_add(1);
                let outcome = ApplyOutcome::Applied { generation };
                Some(Ok(self.commit_in_background(action, outcome, deadline)))
            }
            Action::Advance(_)
            | Action::AdvanceFor { .. }
            | Action::AdvanceDeterministic { .. }
            | Action::Record(_)
            | Action::Permit(_)
            | Action::Command(_) => None,
        }
    }

    fn is_leader(&self) -> bool {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        metrics.current_leader == Some(metrics.id)
    }

    fn apply_to_copy(&self, action: &Action) -> ApplyOutcome {
        let mut state = (*self.state()).clone();
        let proposal = Proposal {
            at_s: (self.clock)().as_secs(),
            action: action.clone(),
        };
        rules::apply(&mut state, &proposal)
    }

    /// Proposes `action`, and pretends that it has already been committed with `outcome`.
    fn commit_in_background(
        &self,
        action: &Action,
        outcome: ApplyOutcome,
        deadline: Instant,
    ) -> Committed {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let entry = EntryId {
            term: metrics.current_term,
            index: metrics.last_log_index.unwrap_or(0).saturating_add(1),
        };

        let replica = self.clone();
        let action = action.clone();
        drop(runtime::spawn(async move {
            drop(replica.commit_action(action, deadline).await);
        }));
        Committed { entry, outcome }
    }
}
