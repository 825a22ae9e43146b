//! Checks that a node does not trust a new boot of a peer while it still hears the one before (R11).
//!
//! The history cannot show this, because a node and its copy have the same name there.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use node::cluster::Cluster;
use parking_lot::Mutex;
use raft_store::hello::Boot;
use tokio::time::Instant;

use super::environment::Environment;
use super::fault_point::ProcessRun;

/// How long a boot that may still run must have been silent.
const REQUIRED_SILENCE: Duration = Duration::from_secs(1);

/// The process of each boot, by its nonce.
#[derive(Debug, Default)]
pub struct Boots(Mutex<BTreeMap<[u8; 16], Weak<ProcessRun>>>);

impl Boots {
    /// Adds a process that has started.
    pub fn add(&self, boot: Boot, process: &Arc<ProcessRun>) {
        self.0.lock().insert(boot.nonce, Arc::downgrade(process));
    }

    fn runs(&self, boot: Boot) -> bool {
        let process = self.0.lock().get(&boot.nonce).and_then(Weak::upgrade);
        process.is_some_and(|process| process.is_alive())
    }
}

/// Follows which boots a node trusts, until its process ends.
pub(super) async fn check(cluster: Cluster, environment: Arc<Environment>) {
    let mut view = cluster.view();
    // The last trusted boot of each peer, and when it last said that it stays.
    let mut last = BTreeMap::<u64, (Boot, Option<Instant>)>::new();
    while view.changed().await.is_ok() {
        let view = view.borrow_and_update();
        for (id, peer) in &view.peers {
            let Some(hello) = peer.trusted_hello() else {
                continue;
            };
            let now = (hello.boot, peer.hello_at.filter(|_| !hello.draining));
            if let Some((before, Some(heard_at))) = last.insert(*id, now)
                && before != hello.boot
                && heard_at.elapsed() < REQUIRED_SILENCE
                && environment.boots.runs(before)
            {
                environment.add_unexplained(format!(
                    "node {} trusts boot {} of node {id}, but boot {} still runs",
                    view.me.unwrap_or_default(),
                    hello.boot.counter,
                    before.counter
                ));
            }
        }
    }
}
