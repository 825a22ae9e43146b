//! Commits recorded signatures, and lets a retry take over a commit that outlasts its request.
//!
//! On slow disks, a request can time out just before its signature is committed. Starting over
//! would queue another commit behind that one, and the extra work would make the following requests
//! late too.
//!
//! **Invariant:** only an identical request can take over a commit, and only while the commit is in
//! progress. The result is therefore what the baker would have received by waiting longer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raft_store::replica::{CommitError, ReleaseDecision, Replica, Signed};
use raft_store::runtime;
use raft_store::types::EntryId;
use rules::mutant::{self, Mutant};
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::context::RequestContext;
use crate::request::SignerRequest;

/// A request stops waiting this long before its deadline, so that its retry can't arrive before the
/// handover.
const HANDOVER_MARGIN: Duration = Duration::from_millis(10);

/// How long a commit continues after its request's deadline.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Recorder {
    replica: Replica,
    /// The commits that have outlasted their requests, keyed by the log index of their grant.
    overdue: Arc<Mutex<BTreeMap<u64, OverdueCommit>>>,
}

#[derive(Debug)]
struct OverdueCommit {
    request: SignerRequest,
    granted: EntryId,
    decision: oneshot::Receiver<ReleaseDecision>,
}

impl Recorder {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            overdue: Arc::default(),
        }
    }

    /// Releases the signature for the grant in entry `granted`, after committing it if its key
    /// requires that.
    pub(super) async fn release(
        &self,
        signed: Signed,
        granted: EntryId,
        context: &RequestContext<'_>,
    ) -> Result<ReleaseDecision, CommitError> {
        let replica = self.replica.clone();
        let commit_deadline = context
            .deadline
            .checked_add(GRACE_PERIOD)
            .unwrap_or(context.deadline);
        let mut commit = async move { replica.release(signed, commit_deadline).await }.boxed();

        let handover = context
            .deadline
            .checked_sub(HANDOVER_MARGIN)
            .unwrap_or(context.deadline);
        if let Ok(result) = timeout_at(handover, &mut commit).await {
            return result;
        }

        // The request is out of time. Register the commit before moving it to the background, so
        // that the task always finds the entry that it has to remove.
        let (retry, decision) = oneshot::channel();
        self.overdue.lock().insert(
            granted.index,
            OverdueCommit {
                request: context.request.clone(),
                granted,
                decision,
            },
        );

        let overdue = Arc::clone(&self.overdue);
        runtime::spawn(async move {
            let result = commit.await;
            overdue.lock().remove(&granted.index);
            if let Ok(decision) = result {
                retry.send(decision).ok();
            }
        });

        Err(CommitError::TimedOut)
    }

    /// Waits for the commit of an earlier attempt at this request. Returns `None` if there is none,
    /// or if it fails.
    pub(super) async fn take_over(
        &self,
        context: &mut RequestContext<'_>,
    ) -> Result<Option<ReleaseDecision>, CommitError> {
        let Some(commit) = self.remove(context.request) else {
            return Ok(None);
        };
        if mutant::active(Mutant::RetryStartsOver) {
            return Ok(None);
        }

        context.entry = Some(commit.granted);
        match timeout_at(context.deadline, commit.decision).await {
            Ok(decision) => Ok(decision.ok()),
            Err(_elapsed) => Err(CommitError::TimedOut),
        }
    }

    fn remove(&self, request: &SignerRequest) -> Option<OverdueCommit> {
        let mut overdue = self.overdue.lock();
        let (&index, _) = overdue
            .iter()
            .find(|(_, commit)| commit.request == *request)?;
        overdue.remove(&index)
    }
}
