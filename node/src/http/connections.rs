//! Limits the open connections on one port (R43).
//!
//! Each connection uses a file, and a node without a free file cannot write its rollback guard. So there is
//! a limit for all addresses together, and one for each. At a limit, a new connection replaces the one that
//! has been idle longest, so a client cannot block others with idle connections.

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
    /// Since when it has been idle. None during a request.
    idle_since: Option<Instant>,
    /// Dropped when another connection takes this place.
    _eviction: oneshot::Sender<()>,
}

/// The place of one connection. Dropping it frees the place.
pub(super) struct ConnectionPermit {
    id: u64,
    limiter: Arc<ConnectionLimiter>,
}

impl ConnectionLimiter {
    pub(super) fn new(max: usize) -> Self {
        Self {
            max,
            // A load balancer connects for all bakers from one address, so that gets most places.
            max_per_address: max.saturating_mul(3).div_ceil(4),
            next_id: AtomicU64::default(),
            open: Mutex::default(),
        }
    }

    /// Returns a place, and a receiver that resolves when another connection takes it. Returns `None` if
    /// no connection that could be replaced is idle.
    pub(super) fn open(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Option<(ConnectionPermit, oneshot::Receiver<()>)> {
        let mut open = self.open.lock();
        let of_one = open.values().filter(|it| it.address == address).count();
        let one_is_full = of_one >= self.max_per_address;
        if one_is_full || open.len() >= self.max {
            let idle = open.iter().filter_map(|(id, it)| {
                let replaceable = !one_is_full || it.address == address;
                Some((it.idle_since.filter(|_| replaceable)?, *id))
            });
            let (_, longest) = idle.min()?;
            open.remove(&longest);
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
    /// Marks the connection as busy while a request is handled.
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
