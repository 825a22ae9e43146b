//! Notices within milliseconds that the process of a peer has ended.
//!
//! A node keeps a request open at each peer, which never responds. When a process ends, for any reason, the
//! kernel closes its connections and refuses new ones. A node that hangs or loses power does neither: then
//! timeouts decide.
//!
//! **Invariant:** a closed port alone proves nothing, because the address may now belong to a copy of the
//! node. The connection to the trusted boot must have broken just before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::hello::Boot;
use raft_store::runtime::within;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::Context;
use crate::peers::transport::{CallError, RequestKind};

/// How long the request stays open before it is sent again.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the port is checked after the connection broke. The kernel may close it a moment later.
const PORT_CHECKS: usize = 25;
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(2);
const PORT_CHECK_TIMEOUT: Duration = Duration::from_millis(50);

/// Watches the boot of each member that has answered a hello. Runs until it is aborted.
pub(super) async fn run(context: Arc<Context>) {
    let mut view = context.view.subscribe();
    let mut tasks = JoinSet::new();
    let mut watched = BTreeMap::<u64, (Boot, AbortHandle)>::new();
    loop {
        let boots: BTreeMap<u64, Boot> = {
            let view = view.borrow_and_update();
            let peers = view.peers.iter();
            let boots = peers.filter_map(|(id, peer)| Some((*id, peer.answered?)));
            boots.collect()
        };
        let old = watched.extract_if(.., |id, (boot, _)| boots.get(id) != Some(boot));
        old.for_each(|(_, (_, task))| task.abort());
        while tasks.try_join_next().is_some() {}
        for (id, boot) in boots {
            let start = || {
                (
                    boot,
                    tasks.spawn(within(watch(Arc::clone(&context), id, boot))),
                )
            };
            watched.entry(id).or_insert_with(start);
        }
        if view.changed().await.is_err() {
            return;
        }
    }
}

async fn watch(context: Arc<Context>, peer: u64, boot: Boot) {
    loop {
        let since = Instant::now();
        if wait_for_exit(&context, peer).await {
            context.peers.record_end(peer, boot);
        }
        sleep(context.times.heartbeat.saturating_sub(since.elapsed())).await;
    }
}

/// Waits until the process of a peer has ended. Returns false if that is not certain.
async fn wait_for_exit(context: &Context, peer: u64) -> bool {
    let Some(member) = context.view.borrow().members.get(&peer).cloned() else {
        return false;
    };
    let clients = &context.clients;
    let since = Instant::now();
    let watched = clients
        .call_trusted(peer, &member, RequestKind::Watch, Vec::new(), WATCH_TIMEOUT)
        .await;
    tracing::debug!(peer, result = ?watched, "the watch request has returned");
    if !matches!(watched, Err(CallError::Unknown(_))) || since.elapsed() >= WATCH_TIMEOUT {
        return false;
    }

    // The kernel can drop a connection attempt that arrives while it is closing the port, and TCP would wait a second
    // before sending it again.
    let check_timeout = context
        .view
        .borrow()
        .plus_round_trips(PORT_CHECK_TIMEOUT, 2);
    let is_port_closed = async {
        for _ in 0..PORT_CHECKS {
            let is_refused = timeout(check_timeout, clients.is_refused(peer, &member)).await;
            tracing::debug!(peer, ?is_refused, "checked the peer's port");
            if is_refused == Ok(true) {
                return true;
            }
            sleep(PORT_CHECK_INTERVAL).await;
        }
        false
    };
    timeout(context.times.response_timeout(), is_port_closed).await == Ok(true)
}
