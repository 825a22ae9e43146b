//! Stops a node without losing a request: the load balancer stops sending new ones, another node
//! becomes the leader, and this node finishes those in progress (R33).

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, TransferError};
use crate::config::Times;

/// The steps of a drain. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Drain {
    times: Times,
    started: watch::Sender<bool>,
    stop_signing: watch::Sender<bool>,
    in_progress: watch::Sender<bool>,
    ended: watch::Sender<bool>,
}

impl Drain {
    /// Creates a drain that has not started.
    pub fn new(times: Times) -> Self {
        let step = || watch::Sender::new(false);
        Self {
            times,
            started: step(),
            stop_signing: step(),
            in_progress: step(),
            ended: step(),
        }
    }

    /// Becomes true when the drain starts. The node is not ready from then on, and does not want to
    /// lead.
    pub fn started(&self) -> watch::Receiver<bool> {
        self.started.subscribe()
    }

    /// Becomes true when the signer API must accept no more requests.
    pub fn stop_signing(&self) -> watch::Receiver<bool> {
        self.stop_signing.subscribe()
    }

    /// Sets whether the signer API has requests in progress.
    pub(super) fn set_in_progress(&self, in_progress: bool) {
        self.in_progress.send_replace(in_progress);
    }

    /// Becomes true when no request is in progress any longer, so that health and admin can stop
    /// too.
    pub fn ended(&self) -> watch::Receiver<bool> {
        self.ended.subscribe()
    }

    /// Drains the node, and ends its part in the cluster. Each step has a time limit.
    pub async fn run(&self, cluster: &Cluster) {
        self.started.send_replace(true);
        sleep(self.times.drain_wait).await;
        transfer_leadership(cluster, &self.times).await;
        self.stop_signing.send_replace(true);
        // A request ends at its deadline at the latest.
        let mut in_progress = self.in_progress.subscribe();
        let finished = in_progress.wait_for(|in_progress| !*in_progress);
        if timeout(cluster.deadline(), finished).await.is_err() {
            tracing::warn!("requests were still in progress at their deadline");
        }
        self.ended.send_replace(true);
        cluster.end().await;
    }
}

async fn transfer_leadership(cluster: &Cluster, times: &Times) {
    if !cluster.view().borrow().is_leader {
        return;
    }
    let now = Instant::now();
    let deadline =
        now.checked_add(cluster.plus_round_trips(times.election_max.saturating_mul(2), 4));
    match cluster.transfer(deadline.unwrap_or(now)).await {
        Ok(leader) => tracing::info!(leader, "transferred leadership"),
        Err(TransferError::NotLeader) => {}
        Err(error) => tracing::warn!(%error, "stopping without a transfer of leadership"),
    }
}
