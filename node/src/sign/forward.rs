//! Finds the leader and forwards requests to it.
//!
//! A request waits for a leader long enough to outlast an election, so that a failover doesn't cost
//! a signature. Without a quorum, though, that wait would only delay every failure. Once one
//! request has waited in vain, later ones therefore fail immediately until this node learns of a
//! leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_store::replica::CommitError;
use rules::NodeId;
use rules::mutant::{self, Mutant};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::context::RequestContext;
use crate::cluster::{Cluster, View};
use crate::peers::FORWARDED_MAX;
use crate::request::reply::{Failed, Reply};
use crate::tasks::Tasks;

/// How long to wait before trying the same leader again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Forwarder {
    cluster: Cluster,
    /// Limits the number of forwarded requests in flight.
    permits: Semaphore,
    /// How long a request can wait for a leader, excluding network latency.
    wait_max: Duration,
    /// Set when a request has waited that long, and cleared when this node learns of a leader.
    leaderless: Arc<AtomicBool>,
    /// Aborts [`watch_for_leader`] when the forwarder is dropped.
    _watcher: Tasks,
}

impl Forwarder {
    pub(super) fn new(cluster: Cluster, wait_max: Duration) -> Self {
        let leaderless = Arc::new(AtomicBool::new(false));
        let watcher = cluster.vital_tasks();
        watcher.spawn(
            "forwarding",
            watch_for_leader(cluster.clone(), Arc::clone(&leaderless)),
        );

        Self {
            cluster,
            permits: Semaphore::new(FORWARDED_MAX),
            wait_max,
            leaderless,
            _watcher: watcher,
        }
    }

    /// Returns the last known leader, which may since have failed. Waits for one if none is known.
    pub(super) async fn leader(&self, context: &mut RequestContext<'_>) -> Result<NodeId, Failed> {
        let known_leader = self.cluster.view().borrow().leader;
        if let Some(leader) = known_leader {
            return Ok(leader);
        }

        let deadline = self.start_waiting(context);
        match self.cluster.wait_for_leader(deadline).await {
            Some(leader) => Ok(leader),
            None => Err(self.give_up(context)),
        }
    }

    /// Pauses after a failed attempt with `leader`, or fails if the request has waited long enough.
    pub(super) async fn wait_before_retry(
        &self,
        leader: NodeId,
        context: &mut RequestContext<'_>,
    ) -> Result<(), Failed> {
        let now = Instant::now();
        let deadline = self.start_waiting(context);
        if now >= deadline {
            return Err(self.give_up(context));
        }

        // Cut the pause short if another node takes over, or if the leader starts to trust this
        // node. After a restart, it rejects our requests until we have exchanged status messages.
        let mutual_trust = |view: &View| {
            view.peers
                .get(&leader)
                .and_then(|peer| peer.mutually_trusted_boot)
        };
        let initial_trust = mutual_trust(&self.cluster.view().borrow());
        let changed = wait_for_view(&self.cluster, |view| {
            has_other_leader(view, leader) || mutual_trust(view) != initial_trust
        });

        let retry_at = now.checked_add(RETRY_DELAY).unwrap_or(deadline);
        timeout_at(retry_at.min(deadline), changed).await.ok();
        Ok(())
    }

    /// Forwards the request to `leader`, giving up as soon as another node takes over.
    pub(super) async fn forward(&self, leader: NodeId, context: &RequestContext<'_>) -> Reply {
        let forwarding = async {
            // Queue for a permit, so that a burst of requests is delayed rather than rejected.
            let _permit = self.permits.acquire().await;
            let remaining = context.deadline.saturating_duration_since(Instant::now());
            self.cluster
                .forward(leader, context.request, remaining)
                .await
        };
        let replaced = wait_for_view(&self.cluster, |view| has_other_leader(view, leader));

        tokio::select! {
            // Prefer a reply that has already arrived, even if the leader has changed since.
            biased;
            result = forwarding => result.unwrap_or_else(|error| {
                // `NotLeader` makes the caller retry. That is safe even if the leader has signed,
                // because the same message yields the same signature.
                tracing::debug!(%error, "could not forward a request");
                Failed::NotLeader { leader: Some(leader) }.into()
            }),
            leader = replaced => Failed::NotLeader { leader }.into(),
        }
    }

    /// Lets requests wait for a leader again. Call this when a leader has just replied.
    pub(super) fn reset_leaderless(&self) {
        self.leaderless.store(false, Ordering::Relaxed);
    }

    /// Waits for a local commit, unless another node takes over first. A deposed leader whose disk
    /// hangs would otherwise never learn the outcome, and couldn't pass the request on.
    pub(super) async fn while_leading<T>(
        &self,
        commit: impl Future<Output = Result<T, CommitError>>,
    ) -> Result<T, CommitError> {
        if mutant::active(Mutant::FollowerSigns) {
            return commit.await;
        }

        let replaced = wait_for_view(&self.cluster, |view| {
            view.leader.is_some() && !view.is_leader
        });

        tokio::select! {
            biased;
            result = commit => result,
            leader = replaced => Err(CommitError::LostLeadership { leader }),
        }
    }

    /// Returns how long a request can wait for a leader, allowing four round trips for an election
    /// and the new leader's first entry.
    fn wait_max(&self) -> Duration {
        self.cluster.plus_round_trips(self.wait_max, 4)
    }

    /// Starts the request's wait for a leader, unless it has already begun, and returns when it
    /// ends.
    ///
    /// The wait isn't measured from the request's arrival, so that a request whose leader fails
    /// partway through still has time for an election.
    fn start_waiting(&self, context: &mut RequestContext<'_>) -> Instant {
        let since = *context.waiting_since.get_or_insert_with(Instant::now);
        let wait = if self.leaderless.load(Ordering::Relaxed) {
            Duration::ZERO
        } else {
            self.wait_max()
        };

        since
            .checked_add(wait)
            .unwrap_or(since)
            .min(context.deadline)
    }

    /// Ends an unsuccessful wait for a leader, and returns the failure to report.
    fn give_up(&self, context: &RequestContext<'_>) -> Failed {
        let waited = match context.waiting_since {
            Some(since) => since.elapsed(),
            None => Duration::ZERO,
        };

        // A wait that was cut short by the request's deadline doesn't show that an election failed.
        if waited >= self.wait_max() {
            self.leaderless.store(true, Ordering::Relaxed);
        }

        Failed::NoLeader {
            waited_ms: u64::try_from(waited.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// Clears `leaderless` whenever a new leader appears, even if no request is there to notice.
async fn watch_for_leader(cluster: Cluster, leaderless: Arc<AtomicBool>) {
    loop {
        let leader = wait_for_view(&cluster, |view| view.leader.is_some()).await;
        leaderless.store(false, Ordering::Relaxed);
        wait_for_view(&cluster, |view| view.leader != leader).await;
    }
}

/// Waits until the view satisfies `condition`, and returns the leader in that view. Never returns
/// if the cluster shuts down first.
async fn wait_for_view(cluster: &Cluster, condition: impl Fn(&View) -> bool) -> Option<NodeId> {
    let mut views = cluster.view();
    let leader = views.wait_for(condition).await.map(|view| view.leader);
    match leader {
        Ok(leader) => leader,
        Err(_closed) => std::future::pending().await,
    }
}

fn has_other_leader(view: &View, previous: NodeId) -> bool {
    view.leader.is_some_and(|leader| leader != previous)
}
