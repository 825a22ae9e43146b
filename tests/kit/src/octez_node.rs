//! A mock octez-node for synchronous and async tests. It also accepts monitoring pings under
//! `/ping/`.

#![expect(clippy::arithmetic_side_effects, reason = "a panic only fails a test")]

mod access_list;
mod facts;
mod http;

use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tezos::ChainId;

pub use self::access_list::DEFAULT_ACCESS_LIST;
pub use self::facts::{CYCLE, Facts, Fault, PROTOCOL_026, PROTOCOL_027};
use crate::wait_for;

const REQUEST_WAIT_LIMIT: Duration = Duration::from_secs(30);

/// A handle to a mock octez-node, which serves requests until the process exits.
#[derive(Clone, Debug)]
pub struct MockOctezNode {
    /// The RPC address.
    pub url: String,
    facts: Arc<Mutex<Facts>>,
}

impl MockOctezNode {
    /// Starts a node on a free loopback port, with its head at `level`.
    pub fn start(chain: ChainId, level: u32) -> Self {
        Self::start_on(
            TcpListener::bind("127.0.0.1:0").unwrap(),
            Facts::new(chain, level),
        )
    }

    /// Starts a node on the given listener.
    pub fn start_on(listener: TcpListener, facts: Facts) -> Self {
        let url = format!("http://{}", listener.local_addr().unwrap());
        let node = Self {
            url,
            facts: Arc::new(Mutex::new(facts)),
        };

        let server = node.clone();
        thread::spawn(move || http::serve(&server, &listener));
        node
    }

    /// Locks the node's state. Hold on to the guard to make several changes visible at once.
    pub fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock()
    }

    /// Serves a fixed body for every path that ends with these segments. The longest match wins.
    pub fn stub(&self, suffix: &str, body: impl ToString) {
        self.facts()
            .stubs
            .insert(format!("/{suffix}"), body.to_string());
    }

    /// Returns the value for the `--head` option and the `octez_node` setting.
    pub fn head(&self) -> String {
        format!("{}={}", self.facts().chain, self.url)
    }

    /// Returns how many requests have arrived for paths with this last segment.
    pub fn requests(&self, last_segment: &str) -> u64 {
        self.facts()
            .traffic
            .get(last_segment)
            .map_or(0, |(count, _)| *count)
    }

    /// Waits for `more` additional [requests](Self::requests).
    pub async fn wait_for_requests(&self, last_segment: &str, more: u64) {
        let wanted = self.requests(last_segment) + more;
        let have_arrived = || async {
            let count = self.requests(last_segment);
            if count < wanted {
                return Err(format!("{count} of {wanted} requests"));
            }
            Ok(())
        };

        wait_for(last_segment, REQUEST_WAIT_LIMIT, have_arrived)
            .await
            .unwrap();
    }
}
