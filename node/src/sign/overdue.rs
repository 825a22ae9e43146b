//! Lets a retry take over the signature that an earlier attempt didn't finish in time.
//!
//! A request can time out while its signature is queued for the CPU, a keystore or a slow disk.
//! Starting over would add the same work to that queue, and make the following requests late too.
//!
//! **Invariant:** only an identical request can take over an attempt, only while the attempt is in
//! progress, and only if the rules accept it in this node's state. The result is therefore what
//! the baker would have received by waiting longer.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::replica::{CommitError, ReleaseDecision, Replica};
use raft_store::types::EntryId;
use rules::mutant::{self, Mutant};
use rules::policy::AllowedConsensus;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::context::RequestContext;
use super::rejection::Rejection;
use crate::request::SignerRequest;
use crate::request::reply::Failed;

/// An attempt counts as overdue this long before its deadline. A forwarded request times out on the
/// follower first, so its retry can arrive early.
const MARGIN: Duration = Duration::from_millis(250);

/// How long the commit of a signature can continue after its request has timed out.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct OverdueAttempts {
    /// Keyed by the log index of each attempt's grant.
    attempts: Mutex<BTreeMap<u64, Attempt>>,
}

#[derive(Debug)]
struct Attempt {
    request: SignerRequest,
    granted: EntryId,
    /// In order of arrival. A decision can't be copied, so it goes to the latest one still waiting.
    retries: Vec<oneshot::Sender<ReleaseDecision>>,
}

impl OverdueAttempts {
    /// Runs `signing`, which uses the grant in entry `granted`, to its end. If a retry has taken it
    /// over by then, that retry receives the decision, and this request times out.
    pub(super) async fn run(
        &self,
        mut signing: impl Future<Output = Result<ReleaseDecision, Rejection>> + Unpin,
        granted: EntryId,
        context: &RequestContext<'_>,
    ) -> Result<ReleaseDecision, Rejection> {
        let deadline = context.deadline;
        let overdue_at = deadline.checked_sub(MARGIN).unwrap_or(deadline);
        if let Ok(result) = timeout_at(overdue_at, &mut signing).await {
            return result;
        }

        // A request's task is never canceled, so it always removes its entry again.
        let attempt = Attempt {
            request: context.request.clone(),
            granted,
            retries: Vec::new(),
        };
        self.attempts.lock().insert(granted.index, attempt);
        let result = signing.await;
        let attempt = self.attempts.lock().remove(&granted.index);
        let mut decision = result?;

        let retries = attempt.map_or_default(|attempt| attempt.retries);
        for retry in retries.into_iter().rev() {
            match retry.send(decision) {
                Ok(()) => return Err(Failed::TimedOut.into()),
                Err(unclaimed) => decision = unclaimed,
            }
        }

        // Nobody receives a signature after the deadline, so it must not count as a success.
        if Instant::now() >= deadline {
            return Err(Failed::TimedOut.into());
        }
        Ok(decision)
    }

    /// Waits for an overdue attempt at this request. Returns `None` if there is none, if the rules now
    /// refuse the request, if the attempt fails, or if a later retry receives its decision.
    pub(super) async fn take_over(
        &self,
        allowed: &AllowedConsensus,
        replica: &Replica,
        context: &mut RequestContext<'_>,
    ) -> Result<Option<ReleaseDecision>, CommitError> {
        if mutant::active(Mutant::RetryStartsOver) {
            return Ok(None);
        }
        let Some((granted, decision)) = self.claim(context.request) else {
            return Ok(None);
        };

        // The key may have been disabled or its watermark raised since the grant (R25). We claim the
        // attempt first, because it could end during this check.
        if replica
            .would_refuse_retry(allowed, context.deadline)
            .await?
        {
            return Ok(None);
        }

        context.entry = Some(granted);
        match timeout_at(context.deadline, decision).await {
            Ok(decision) => Ok(decision.ok()),
            Err(_elapsed) => Err(CommitError::TimedOut),
        }
    }

    fn claim(
        &self,
        request: &SignerRequest,
    ) -> Option<(EntryId, oneshot::Receiver<ReleaseDecision>)> {
        let mut attempts = self.attempts.lock();
        let attempt = attempts
            .values_mut()
            .find(|attempt| attempt.request == *request)?;

        let (retry, decision) = oneshot::channel();
        attempt.retries.retain(|earlier| !earlier.is_closed());
        attempt.retries.push(retry);
        Some((attempt.granted, decision))
    }
}

/// Returns the deadline for committing a finished signature. It is later than the request's own,
/// because a retry may be waiting.
pub(super) fn commit_deadline(context: &RequestContext<'_>) -> Instant {
    let start = context.deadline.max(Instant::now());
    start.checked_add(GRACE_PERIOD).unwrap_or(start)
}
