//! Limits the open connections on one port (R43).
//!
//! Every connection uses a file descriptor, and a node that runs out of them can't write its
//! rollback guard. Connections are therefore limited both in total and per address. At either
//! limit, a new connection evicts the one that has been idle longest, so that idle connections
//! can't lock other clients out.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(super) struct ConnectionLimiter {
    max: usize,
    max_per_address: usize,
    next_id: AtomicU64,
    open: Mutex<BTreeMap<u64, OpenConnection>>,
}

struct OpenConnection {
    address: IpAddr,
    /// `None` while a request is in progress.
    idle_since: Option<Instant>,
    /// Dropping this tells the connection's task that it has been evicted.
    _eviction: oneshot::Sender<()>,
}

/// Counts a connection toward the limits until dropped.
pub(super) struct ConnectionPermit {
    id: u64,
    limiter: Arc<ConnectionLimiter>,
}

impl ConnectionLimiter {
    pub(super) fn new(max: usize) -> Self {
        Self {
            max,
            // A load balancer connects from one address on behalf of all bakers, so be generous.
            max_per_address: max.saturating_mul(3).div_ceil(4),
            next_id: AtomicU64::default(),
            open: Mutex::default(),
        }
    }

    /// Returns a permit and a receiver that resolves on eviction, or `None` if a limit has been
    /// reached and there is no idle connection to evict.
    pub(super) fn acquire(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Option<(ConnectionPermit, oneshot::Receiver<()>)> {
        let mut open = self.open.lock();
        let from_address = open
            .values()
            .filter(|entry| entry.address == address)
            .count();
        let address_is_full = from_address >= self.max_per_address;

        if address_is_full || open.len() >= self.max {
            // An address at its own limit can only evict its own connections.
            let (_, longest_idle) = open
                .iter()
                .filter(|(_, entry)| !address_is_full || entry.address == address)
                .filter_map(|(id, entry)| Some((entry.idle_since?, *id)))
                .min()?;
            open.remove(&longest_idle);
        }

        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, evicted) = oneshot::channel();
        let entry = OpenConnection {
            address,
            idle_since: Some(Instant::now()),
            _eviction: sender,
        };
        open.insert(id, entry);

        let limiter = Arc::clone(self);
        Some((ConnectionPermit { id, limiter }, evicted))
    }
}

impl ConnectionPermit {
    /// Protects the connection from eviction while `request` runs.
    pub(super) async fn while_busy<T>(&self, request: impl Future<Output = T>) -> T {
        self.set_idle(None);
        let response = request.await;
        self.set_idle(Some(Instant::now()));
        response
    }

    fn set_idle(&self, since: Option<Instant>) {
        if let Some(open) = self.limiter.open.lock().get_mut(&self.id) {
            open.idle_since = since;
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.open.lock().remove(&self.id);
    }
}
