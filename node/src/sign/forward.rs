//! Finds the leader and forwards requests to it.
//!
//! An election takes less time than a request may wait for a leader, so a request that comes during
//! one is still signed. Without a majority, every request would wait in vain. So after one full
//! wait, requests fail immediately until this node hears of a leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_store::replica::CommitError;
use raft_store::runtime::within;
use rules::mutant::{self, Mutant};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::context::RequestContext;
use crate::cluster::{Cluster, View};
use crate::peers::FORWARDED_MAX;
use crate::request::reply::{Failed, Reply};

/// The way from this node to the leader.
#[derive(Debug)]
pub(super) struct Forwarder {
    cluster: Cluster,
    permits: Semaphore,
    /// How long a request may wait for a leader.
    wait_max: Duration,
    /// Whether a request has waited that long and this node has not heard of a leader since.
    leaderless: Arc<AtomicBool>,
    _watcher: JoinSet<()>,
}

/// How long to wait before trying the same leader again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Forwarder {
    pub(super) fn new(cluster: Cluster, wait_max: Duration) -> Self {
        let leaderless = Arc::new(AtomicBool::new(false));
        let mut watcher = JoinSet::new();
        watcher.spawn(within(watch(cluster.clone(), Arc::clone(&leaderless))));
        Self {
            cluster,
            permits: Semaphore::new(FORWARDED_MAX),
            wait_max,
            leaderless,
            _watcher: watcher,
        }
    }

    /// Returns the leader, and waits for one if there is none. The leader may be gone already.
    pub(super) async fn leader(&self, context: &mut RequestContext<'_>) -> Result<u64, Failed> {
        let known = self.cluster.view().borrow().leader;
        if let Some(leader) = known {
            return Ok(leader);
        }
        let leader = self
            .cluster
            .wait_for_leader(self.wait_deadline(context))
            .await;
        leader.ok_or_else(|| self.no_leader(context))
    }

    /// Waits for a moment, until another node leads, or until the leader trusts this node after its start. Call
    /// it when `leader` did not reply, does not lead, or cannot sign now.
    pub(super) async fn retry(
        &self,
        leader: u64,
        context: &mut RequestContext<'_>,
    ) -> Result<(), Failed> {
        let (now, ends) = (Instant::now(), self.wait_deadline(context));
        if now >= ends {
            return Err(self.no_leader(context));
        }
        let retry = now.checked_add(RETRY_DELAY).unwrap_or(ends).min(ends);
        let answered = |view: &View| view.peers.get(&leader).and_then(|peer| peer.answered);
        let before = answered(&self.cluster.view().borrow());
        let is_new =
            |view: &View| view.leader.is_some_and(|now| now != leader) || answered(view) != before;
        timeout_at(retry, wait_for_view(&self.cluster, is_new))
            .await
            .ok();
        Ok(())
    }

    /// Forwards the request to `leader`. Gives up as soon as another node leads.
    pub(super) async fn forward(&self, leader: u64, context: &RequestContext<'_>) -> Reply {
        let forwarded = async {
            // It waits for a permit, because octez does not repeat a request that fails as
            // overload.
            let _permit = self.permits.acquire().await;
            let remaining = context.deadline.saturating_duration_since(Instant::now());
            self.cluster
                .forward(leader, context.request, remaining)
                .await
        };
        tokio::select! {
            // A reply that is already there must not be dropped.
            biased;
            forwarded = forwarded => forwarded.unwrap_or_else(|error| {
                tracing::debug!(%error, "could not forward a request");
                Failed::NotLeader { leader: Some(leader) }.into()
            }),
            leader = self.another_leader(leader) => Failed::NotLeader { leader }.into(),
        }
    }

    /// Lets requests wait for a leader again, because one has just replied.
    pub(super) fn reset_leaderless(&self) {
        self.leaderless.store(false, Ordering::Relaxed);
    }

    /// Waits for a commit of this node, until another node leads. A node whose disk hangs would never learn the result.
    pub(super) async fn while_leading<T>(
        &self,
        commit: impl Future<Output = Result<T, CommitError>>,
    ) -> Result<T, CommitError> {
        let is_replaced = |view: &View| view.leader.is_some() && !view.is_leader;
        tokio::select! {
            biased;
            result = commit => result,
            leader = wait_for_view(&self.cluster, is_replaced), if !mutant::active(Mutant::FollowerSigns) => {
                Err(CommitError::LostLeadership { leader })
            }
        }
    }

    /// Returns how long a request may wait for a leader. An election and its first entry need four round trips.
    fn wait_max(&self) -> Duration {
        self.cluster.plus_round_trips(self.wait_max, 4)
    }

    async fn another_leader(&self, than: u64) -> Option<u64> {
        let another = |view: &View| view.leader.is_some_and(|leader| leader != than);
        wait_for_view(&self.cluster, another).await
    }

    /// Returns when this request stops waiting for a leader. The time starts when it first finds
    /// none. So if a leader fails late, the request can still wait for the next one.
    fn wait_deadline(&self, context: &mut RequestContext<'_>) -> Instant {
        let since = *context.waiting_since.get_or_insert_with(Instant::now);
        let wait = match self.leaderless.load(Ordering::Relaxed) {
            true => Duration::ZERO,
            false => self.wait_max(),
        };
        let ends = since.checked_add(wait).unwrap_or(since);
        ends.min(context.deadline)
    }

    fn no_leader(&self, context: &RequestContext<'_>) -> Failed {
        let waited = context
            .waiting_since
            .map_or(Duration::ZERO, |since| since.elapsed());
        // A request with less time than that does not show that an election has failed.
        if waited >= self.wait_max() {
            self.leaderless.store(true, Ordering::Relaxed);
        }
        Failed::NoLeader {
            waited_ms: u64::try_from(waited.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// Lets requests wait again as soon as this node knows a leader, even if no request is waiting.
async fn watch(cluster: Cluster, leaderless: Arc<AtomicBool>) {
    loop {
        let leader = wait_for_view(&cluster, |view| view.leader.is_some()).await;
        leaderless.store(false, Ordering::Relaxed);
        wait_for_view(&cluster, |view| view.leader != leader).await;
    }
}

/// Waits until `fits` returns true, and returns the known leader. Waits forever
/// once the cluster has ended.
async fn wait_for_view(cluster: &Cluster, fits: impl Fn(&View) -> bool) -> Option<u64> {
    let mut view = cluster.view();
    let fitting = view.wait_for(fits).await;
    match fitting.map(|view| view.leader) {
        Ok(leader) => leader,
        Err(_ended) => std::future::pending().await,
    }
}
