//! What the machines of one simulated run share: the plan, the clock, the network and the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use node::request::SignRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::coverage::Coverage;
use super::history::History;
use super::mempool::SimMempool;
use super::network::{Machine, Network};
use super::plan::Plan;
use super::trust::Boots;

/// The environment of all machines of a run.
#[derive(Debug)]
pub struct Environment {
    /// The parameters of the run.
    pub plan: Plan,
    /// The events so far.
    pub history: History,
    /// Which situations occurred.
    pub coverage: Coverage,
    /// The network between the machines.
    pub network: Network,
    /// The preattestations that were released.
    pub mempool: SimMempool,
    /// The processes of all machines.
    pub boots: Boots,
    /// The signed requests for shared keys, all of which a traitor knows.
    pub overheard: Mutex<Vec<SignRequest>>,
    /// The machines whose next process looks like an old version.
    pub old_machines: Mutex<BTreeSet<Machine>>,
    /// The node of each machine that has one.
    nodes: Mutex<BTreeMap<Machine, u64>>,
    signed: Mutex<BTreeMap<String, BTreeSet<String>>>,
    unexplained: Mutex<Vec<String>>,
    began: Instant,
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
            boots: Boots::default(),
            overheard: Mutex::default(),
            old_machines: Mutex::new(
                plan.upgrade
                    .iter()
                    .flat_map(|upgrade| upgrade.machines.clone())
                    .collect(),
            ),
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

    /// Remembers which node a machine has.
    pub fn set_node(&self, machine: Machine, node: u64) {
        self.nodes.lock().insert(machine, node);
    }

    /// Forgets which node a machine has, because its cluster is lost.
    pub fn forget_node(&self, machine: Machine) {
        self.nodes.lock().remove(&machine);
    }

    /// Returns the node whose disk, or a copy of it, a machine has; `None` before it has joined.
    #[must_use]
    pub fn node_of(&self, machine: Machine) -> Option<u64> {
        self.nodes.lock().get(&machine).copied()
    }

    /// Remembers a signature that a signer made.
    pub fn add_signature(&self, bytes: &str, signature: &str) {
        let mut signed = self.signed.lock();
        let made = signed.entry(bytes.to_owned()).or_default();
        made.insert(signature.to_owned());
    }

    /// Returns how many different signatures of a message were made.
    #[must_use]
    pub fn signatures(&self, bytes: &str) -> usize {
        self.signed.lock().get(bytes).map_or(0, BTreeSet::len)
    }

    /// Records an event that no fault explains.
    pub fn add_unexplained(&self, text: String) {
        self.unexplained.lock().push(text);
    }

    /// Returns the events that no fault explains.
    pub fn unexplained(&self) -> Vec<String> {
        self.unexplained.lock().clone()
    }
}
