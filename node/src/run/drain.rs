//! Stops a node without losing a request: the load balancer stops sending new ones, another node
//! becomes the leader, and this node finishes those in progress (R33).
//!
//! Three signals mark the stages, always in this order: `started`, `stop_signing` and `finished`.
//! The signer API stays open during the leadership transfer, so that late requests are forwarded
//! instead of rejected. Raft stops last, because the requests in progress still need it.

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, TransferError};
use crate::config::Times;

/// Coordinates a graceful shutdown. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Drain {
    times: Times,
    started: watch::Sender<bool>,
    stop_signing: watch::Sender<bool>,
    in_progress: watch::Sender<bool>,
    finished: watch::Sender<bool>,
}

impl Drain {
    pub fn new(times: Times) -> Self {
        Self {
            times,
            started: watch::Sender::new(false),
            stop_signing: watch::Sender::new(false),
            in_progress: watch::Sender::new(false),
            finished: watch::Sender::new(false),
        }
    }

    /// Becomes true when the drain starts. From then on, the node reports that it isn't ready and
    /// avoids leadership.
    pub fn started(&self) -> watch::Receiver<bool> {
        self.started.subscribe()
    }

    /// Becomes true when the signer API must accept no more requests.
    pub fn stop_signing(&self) -> watch::Receiver<bool> {
        self.stop_signing.subscribe()
    }

    /// Sets whether the drain must wait for the signer API. This is true from when the API starts
    /// serving until it has stopped and its last request has finished, even while it is idle.
    pub(super) fn set_in_progress(&self, in_progress: bool) {
        self.in_progress.send_replace(in_progress);
    }

    /// Becomes true once the last request has finished, so that the health and admin servers can
    /// stop.
    pub fn finished(&self) -> watch::Receiver<bool> {
        self.finished.subscribe()
    }

    /// Drains the node and stops its cluster tasks. Every step has a timeout.
    pub async fn run(&self, cluster: &Cluster) {
        // Keep serving until load balancers have noticed that this node is no longer ready.
        self.started.send_replace(true);
        sleep(self.times.drain_wait).await;
        transfer_leadership(cluster, &self.times).await;

        // No request outlives its deadline, so there is no point in waiting longer than that.
        self.stop_signing.send_replace(true);
        let mut in_progress = self.in_progress.subscribe();
        let idle = in_progress.wait_for(|in_progress| !*in_progress);
        if timeout(cluster.request_timeout(), idle).await.is_err() {
            tracing::warn!("requests were still in progress at their deadline");
        }

        self.finished.send_replace(true);
        cluster.shutdown().await;
    }
}

/// Hands leadership to another node if this one leads. A failure doesn't prevent the shutdown,
/// because the peers start an election when they see this process exit.
async fn transfer_leadership(cluster: &Cluster, times: &Times) {
    if !cluster.view().borrow().is_leader {
        return;
    }

    let now = Instant::now();
    let timeout = cluster.plus_round_trips(times.election_max.saturating_mul(2), 4);
    let deadline = now.checked_add(timeout).unwrap_or(now);
    match cluster.transfer_leadership(deadline).await {
        Ok(leader) => tracing::info!(leader = leader.0, "transferred leadership"),
        Err(TransferError::NotLeader) => {}
        Err(error) => tracing::warn!(%error, "stopping without transferring leadership"),
    }
}
