//! The state that all machines of a run share, such as the network, the wall clock and the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use node::request::SignRequest;
use parking_lot::Mutex;
use raft_store::hello::Boot;
use rules::change::OBSERVATION_LEVELS;
use tokio::time::Instant;

use super::chain::SimChain;
use super::coverage::Coverage;
use super::fault_point::SimProcess;
use super::history::History;
use super::mempool::SimMempool;
use super::network::{Machine, Network};
use super::plan::Plan;

#[derive(Debug)]
pub struct Environment {
    pub plan: Plan,
    pub history: History,
    pub coverage: Coverage,
    pub network: Network,
    pub mempool: SimMempool,
    pub chain: SimChain,
    pub boots: Boots,
    /// Every authenticated request for a threshold key. A Byzantine node can replay any of them.
    pub intercepted_requests: Mutex<Vec<SignRequest>>,
    /// The node ID of each machine that has joined a cluster.
    nodes: Mutex<BTreeMap<Machine, u64>>,
    /// The distinct signatures that were made for each hex-encoded message.
    signed: Mutex<BTreeMap<String, BTreeSet<String>>>,
    unexplained: Mutex<Vec<String>>,
    began: Instant,
    /// The Unix time that corresponds to `began`. Clock jumps change it.
    clock_s: AtomicU64,
}

/// The wall clock at the start of a run: an evening in 2026.
const START_UNIX_S: u64 = 1_780_000_000;

impl Environment {
    /// Creates the environment of a run that starts now.
    pub fn new(plan: Plan) -> Arc<Self> {
        Arc::new(Self {
            history: History::new(),
            coverage: Coverage::default(),
            network: Network::new(plan.seed, plan.conditions),
            mempool: SimMempool::default(),
            chain: SimChain::new(
                plan.seed,
                plan.start_level().saturating_sub(OBSERVATION_LEVELS),
            ),
            boots: Boots::default(),
            intercepted_requests: Mutex::default(),
            nodes: Mutex::default(),
            signed: Mutex::default(),
            unexplained: Mutex::default(),
            began: Instant::now(),
            clock_s: AtomicU64::new(START_UNIX_S),
            plan,
        })
    }

    /// Returns the wall clock of all machines, as the time since 1970.
    pub fn unix_time(&self) -> Duration {
        let began = Duration::from_secs(self.clock_s.load(Ordering::Relaxed));
        began.saturating_add(self.began.elapsed())
    }

    /// Moves the wall clock of all machines forward or back.
    pub fn jump_clock(&self, forward: bool, seconds: u64) {
        let now = self.clock_s.load(Ordering::Relaxed);
        let then = if forward {
            now.saturating_add(seconds)
        } else {
            now.saturating_sub(seconds)
        };
        self.clock_s.store(then, Ordering::Relaxed);
    }

    pub fn set_node(&self, machine: Machine, node: u64) {
        self.nodes.lock().insert(machine, node);
    }

    /// Forgets a machine's node ID, so that a recovered cluster can reuse it in the history.
    pub fn forget_node(&self, machine: Machine) {
        self.nodes.lock().remove(&machine);
    }

    /// Returns a machine's node ID, or `None` before it has joined. A clone has the original's ID.
    #[must_use]
    pub fn node_of(&self, machine: Machine) -> Option<u64> {
        self.nodes.lock().get(&machine).copied()
    }

    /// Remembers a signature that a signer made.
    pub fn add_signature(&self, bytes: &str, signature: &str) {
        self.signed
            .lock()
            .entry(bytes.to_owned())
            .or_default()
            .insert(signature.to_owned());
    }

    /// Returns how many different signatures of a message were made.
    #[must_use]
    pub fn distinct_signature_count(&self, bytes: &str) -> usize {
        self.signed.lock().get(bytes).map_or(0, BTreeSet::len)
    }

    /// Records an event that no injected fault explains, which fails the run.
    pub fn add_unexplained(&self, text: String) {
        self.unexplained.lock().push(text);
    }

    /// Returns the events that no fault explains.
    pub fn unexplained(&self) -> Vec<String> {
        self.unexplained.lock().clone()
    }
}

/// Maps each boot nonce to the process that drew it.
#[derive(Debug, Default)]
pub struct Boots(Mutex<BTreeMap<[u8; 16], Weak<SimProcess>>>);

impl Boots {
    pub fn add(&self, boot: Boot, process: &Arc<SimProcess>) {
        self.0.lock().insert(boot.nonce, Arc::downgrade(process));
    }

    pub(super) fn is_running(&self, boot: Boot) -> bool {
        let process = self.0.lock().get(&boot.nonce).and_then(Weak::upgrade);
        process.is_some_and(|process| process.is_alive())
    }
}
