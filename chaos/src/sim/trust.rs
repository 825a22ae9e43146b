//! Checks that no node trusts a peer's new process while it still hears from the old one (R11).
//!
//! The checker can't verify this, because a node and its clone have the same ID in the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node::cluster::Cluster;
use raft_store::hello::Boot;
use tokio::time::Instant;

use super::environment::Environment;

/// How long a process that may still be running must be silent before its successor is trusted.
const REQUIRED_SILENCE: Duration = Duration::from_secs(1);

struct TrustedProcess {
    boot: Boot,
    /// When its last status message arrived, unless that message announced a shutdown.
    heard_at: Option<Instant>,
}

/// Watches which processes a node trusts, for as long as the node runs.
pub(super) async fn check(cluster: Cluster, environment: Arc<Environment>) {
    let mut view = cluster.view();
    let mut trusted = BTreeMap::new();

    while view.changed().await.is_ok() {
        let view = view.borrow_and_update();
        for (id, peer) in &view.peers {
            let Some(hello) = peer.trusted_hello() else {
                continue;
            };
            let current = TrustedProcess {
                boot: hello.boot,
                heard_at: if hello.draining { None } else { peer.hello_at },
            };
            let Some(previous) = trusted.insert(*id, current) else {
                continue;
            };

            if previous.boot != hello.boot
                && previous
                    .heard_at
                    .is_some_and(|heard_at| heard_at.elapsed() < REQUIRED_SILENCE)
                && environment.boots.is_running(previous.boot)
            {
                environment.add_unexplained(format!(
                    "node {} trusts boot {} of node {id} while boot {} is still running",
                    view.own_id.unwrap_or_default(),
                    hello.boot.counter,
                    previous.boot.counter
                ));
            }
        }
    }
}
