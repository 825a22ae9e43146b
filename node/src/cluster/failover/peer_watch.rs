//! Detects within milliseconds that a peer's process has exited.
//!
//! Each node keeps a watch request open at every peer, which the peer never answers. When a process
//! exits for any reason, the kernel closes its connections and refuses new ones. A host that hangs
//! or loses power does neither, so those failures are left to timeouts.
//!
//! **Invariant:** a closed port alone proves nothing, because the address may now belong to a clone
//! of the node. The connection to the trusted process must have broken just before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::hello::Boot;
use rules::NodeId;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Context;
use crate::peers::transport::{CallError, RequestKind};

/// How long the request stays open before it is sent again.
const WATCH_TIMEOUT: Duration = Duration::from_mins(1);

/// How many times to check the port, which the kernel may close a moment after the connection.
const PORT_CHECKS: usize = 25;
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(2);
const PORT_CHECK_TIMEOUT: Duration = Duration::from_millis(50);

struct Watcher {
    boot: Boot,
    task: AbortHandle,
}

/// Keeps one watcher running for the current process (boot) of each peer that has answered a hello.
/// Runs until it is aborted.
pub(in crate::cluster) async fn run(context: Arc<Context>) {
    let mut view = context.view.subscribe();
    let tasks = context.tasks.new_group();
    let mut watchers = BTreeMap::<NodeId, Watcher>::new();

    loop {
        let boots: BTreeMap<NodeId, Boot> = view
            .borrow_and_update()
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.mutually_trusted_boot?)))
            .collect();

        let outdated = watchers.extract_if(.., |id, watcher| boots.get(id) != Some(&watcher.boot));
        for (_, watcher) in outdated {
            watcher.task.abort();
        }

        for (id, boot) in boots {
            watchers.entry(id).or_insert_with(|| {
                let task = tasks.spawn("peer watch", watch(Arc::clone(&context), id, boot));
                Watcher { boot, task }
            });
        }

        if view.changed().await.is_err() {
            return;
        }
    }
}

async fn watch(context: Arc<Context>, peer: NodeId, boot: Boot) {
    loop {
        let started = Instant::now();
        let has_exited = wait_for_exit(&context, peer).await;
        if has_exited {
            context.peers.record_exit(peer, boot);
        }

        // Don't spin if the request fails immediately.
        sleep(context.times.heartbeat.saturating_sub(started.elapsed())).await;
    }
}

/// Holds a watch request open until it fails, and returns whether the peer has certainly exited.
async fn wait_for_exit(context: &Context, peer: NodeId) -> bool {
    let Some(member) = context.view.borrow().members.get(&peer).cloned() else {
        return false;
    };

    let clients = &context.clients;
    let started = Instant::now();
    let result = clients
        .call_trusted(peer, &member, RequestKind::Watch, Vec::new(), WATCH_TIMEOUT)
        .await;
    tracing::debug!(peer = peer.0, ?result, "the watch request has returned");

    // `Unknown` means that the request was sent but never answered, which includes our own timeout.
    let connection_broke =
        matches!(result, Err(CallError::Unknown(_))) && started.elapsed() < WATCH_TIMEOUT;
    if !connection_broke {
        return false;
    }

    // The kernel can drop a connection attempt that arrives while it is closing the port, and TCP
    // would wait a second before sending it again.
    let check_timeout = context
        .view
        .borrow()
        .plus_round_trips(PORT_CHECK_TIMEOUT, 2);
    let is_port_closed = async {
        for _ in 0..PORT_CHECKS {
            let is_refused = timeout(check_timeout, clients.is_refused(peer, &member)).await;
            tracing::debug!(peer = peer.0, ?is_refused, "checked the peer's port");
            if is_refused == Ok(true) {
                return true;
            }
            sleep(PORT_CHECK_INTERVAL).await;
        }
        false
    };
    timeout(context.times.response_timeout(), is_port_closed).await == Ok(true)
}
