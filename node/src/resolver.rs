//! Connects to nodes by name, even when DNS is slow or down.
//!
//! A lookup takes five seconds for each unreachable name server, which is longer than most callers
//! wait. Each lookup therefore runs in the background and stores its result for the next
//! connection. Trying an outdated address is safe, because nodes identify each other by their keys.

use std::collections::VecDeque;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long to wait for a name that has no known address. The lookup itself continues after this.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(25);

/// How long a connection waits for a new address if the known ones fail immediately. Waiting for a
/// slow lookup would hold up the retries that find a restarted node at its old address.
const REFRESH_GRACE: Duration = Duration::from_millis(50);

/// Limits the memory and threads for names that unauthenticated nodes can supply.
const SHARED_NAMES_MAX: usize = 64;

/// Resolves one `host:port`, with at most one lookup in progress.
#[derive(Debug)]
pub struct Resolver {
    address: String,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The result of the last successful lookup.
    known: Vec<SocketAddr>,
    last_error: Option<String>,
    is_resolving: bool,
}

impl Resolver {
    /// Creates a resolver outside the shared cache, so that other names can't evict a member's last
    /// known address.
    pub(crate) fn new(address: &str) -> Arc<Self> {
        let state = State {
            known: address.parse().into_iter().collect(),
            ..State::default()
        };
        Arc::new(Self {
            address: address.to_owned(),
            state: watch::Sender::new(state),
        })
    }

    /// Returns the resolver for an address from a bounded, process-wide cache.
    pub fn shared(address: &str) -> io::Result<Arc<Self>> {
        static CACHE: Mutex<Cache> = Mutex::new(Cache(VecDeque::new()));
        CACHE.lock().get(address)
    }

    /// Returns the last known addresses without starting a lookup.
    pub(crate) fn known(&self) -> Vec<SocketAddr> {
        self.state.borrow().known.clone()
    }

    /// Starts a lookup and returns the last known addresses. Waits for the lookup only if there are
    /// none.
    pub async fn resolve(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        self.start_lookup();
        if self.known().is_empty() {
            timeout(LOOKUP_TIMEOUT, self.lookup_finished())
                .await
                .map_err(|_elapsed| {
                    io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out")
                })?;
        }

        let state = self.state.borrow();
        if state.known.is_empty() {
            let error = state.last_error.as_deref();
            return Err(io::Error::other(
                error.unwrap_or("the host name did not resolve to any address"),
            ));
        }
        Ok(state.known.clone())
    }

    /// Dials the known addresses, and any new ones as soon as the lookup finds them. They are
    /// dialed concurrently because some may drop packets. `limit` applies to each address and
    /// excludes the lookup.
    pub(crate) async fn connect<F>(
        self: &Arc<Self>,
        limit: Duration,
        dial: impl Fn(SocketAddr) -> F,
    ) -> io::Result<TcpStream>
    where
        F: Future<Output = io::Result<TcpStream>>,
    {
        let known = self.resolve().await?;
        let attempt = |address| timeout(limit, dial(address));
        let mut attempts: FuturesUnordered<_> = known.iter().copied().map(attempt).collect();

        let mut grace = pin!(sleep(REFRESH_GRACE));
        let mut is_refreshed = false;
        let mut last_error = connect_timed_out();
        while !is_refreshed || !attempts.is_empty() {
            tokio::select! {
                biased;
                Some(result) = attempts.next() => match result {
                    Ok(Ok(stream)) => return Ok(stream),
                    Ok(Err(error)) => last_error = error,
                    Err(_elapsed) => last_error = connect_timed_out(),
                },
                () = self.lookup_finished(), if !is_refreshed => {
                    is_refreshed = true;
                    for address in self.known() {
                        if !known.contains(&address) {
                            attempts.push(attempt(address));
                        }
                    }
                }
                () = &mut grace, if attempts.is_empty() => break,
            }
        }
        Err(last_error)
    }

    fn start_lookup(self: &Arc<Self>) {
        if is_ip_address(&self.address) {
            return;
        }

        // Test and set the flag in one step, so that concurrent callers share a single lookup.
        let was_idle = self
            .state
            .send_if_modified(|state| !std::mem::replace(&mut state.is_resolving, true));
        if !was_idle {
            return;
        }

        // A lookup can't be canceled, and in Tokio's blocking pool it would keep the process from
        // exiting.
        let resolver = Arc::clone(self);
        let spawned = thread::Builder::new()
            .name("dns".to_owned())
            .spawn(move || {
                let result = resolver.address.to_socket_addrs();
                resolver.store(result.map(Iterator::collect));
            });
        if let Err(error) = spawned {
            self.store(Err(error));
        }
    }

    fn store(&self, result: io::Result<Vec<SocketAddr>>) {
        self.state.send_modify(|state| {
            state.is_resolving = false;
            match result {
                Ok(addresses) => state.known = addresses,
                Err(error) => state.last_error = Some(error.to_string()),
            }
        });
    }

    async fn lookup_finished(&self) {
        // This can't fail, because `self` owns the sender.
        let mut updates = self.state.subscribe();
        updates.wait_for(|state| !state.is_resolving).await.ok();
    }
}

/// Opens a TCP connection to a node. Resolving its name doesn't count toward `limit`.
pub async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    Resolver::shared(address)?
        .connect(limit, TcpStream::connect)
        .await
}

pub(crate) fn connect_timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out")
}

fn is_ip_address(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok()
}

/// Resolvers, starting with the least recently used.
struct Cache(VecDeque<Arc<Resolver>>);

impl Cache {
    fn get(&mut self, address: &str) -> io::Result<Arc<Resolver>> {
        if is_ip_address(address) {
            return Ok(Resolver::new(address));
        }

        let position = self
            .0
            .iter()
            .position(|resolver| resolver.address == address);
        let resolver = position
            .and_then(|index| self.0.remove(index))
            .unwrap_or_else(|| Resolver::new(address));

        if self.0.len() >= SHARED_NAMES_MAX {
            self.evict_unused()?;
        }
        self.0.push_back(Arc::clone(&resolver));
        Ok(resolver)
    }

    fn evict_unused(&mut self) -> io::Result<()> {
        // A lookup's thread holds a reference, so evicting only unused entries also limits the
        // number of threads.
        let index = self
            .0
            .iter()
            .position(|resolver| Arc::strong_count(resolver) == 1)
            .ok_or_else(|| io::Error::other("too many DNS lookups are in progress"))?;
        self.0.remove(index);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_evicts_only_unused_names() {
        let mut cache = Cache(VecDeque::new());
        let mut in_use: Vec<_> = (0..SHARED_NAMES_MAX)
            .map(|index| cache.get(&format!("n{index}.test:1")).unwrap())
            .collect();
        cache.get("extra.test:1").unwrap_err();
        cache.get("127.0.0.1:1").unwrap();

        in_use.pop();
        cache.get("extra.test:1").unwrap();
        assert!(Arc::ptr_eq(&cache.get("n0.test:1").unwrap(), &in_use[0]));
        assert_eq!(cache.0.len(), SHARED_NAMES_MAX);
    }

    #[test]
    fn a_failed_lookup_keeps_the_last_known_address() {
        let resolver = Resolver::new("peer.test:1");
        let address = "127.0.0.1:1".parse().unwrap();
        resolver.store(Ok(vec![address]));
        resolver.store(Err(io::ErrorKind::TimedOut.into()));
        assert_eq!(resolver.known(), [address]);
    }
}
