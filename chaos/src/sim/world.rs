//! The registry of a run's machines, through which bakers, operators and faults reach the nodes.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::data_dir::DataDirError;
use raft_store::identity::{ClusterState, NodeKey};
use raft_store::memory::MemoryDisk;
use raft_store::replica::Replica;
use rules::NodeId;
use tokio::time::sleep;

use super::environment::Environment;
use super::fault_point::SimProcess;
use super::features::Keystore;
use super::host::{Host, RunningNode};
use super::keys::pair;
use super::network::Machine;
use super::plan::Plan;
use super::rng::{RngStream, SimRng};

/// All machines of a run. Dereferences to the [`Environment`] that they share.
#[derive(Debug)]
pub struct World {
    pub environment: Arc<Environment>,
    hosts: Mutex<BTreeMap<Machine, Arc<Host>>>,
    healing: AtomicBool,
    /// The history timestamp until which the bakers send nothing.
    paused_until_us: AtomicU64,
}

impl World {
    /// Creates a world without machines.
    pub fn new(plan: Plan) -> Arc<Self> {
        Arc::new(Self {
            environment: Environment::new(plan),
            hosts: Mutex::default(),
            healing: AtomicBool::new(false),
            paused_until_us: AtomicU64::new(0),
        })
    }

    /// Adds a new machine with a data directory and the plan's keys, without starting its node.
    pub fn install(&self, cluster: ClusterState) -> Result<Arc<Host>, DataDirError> {
        let last = self.hosts().iter().map(|host| host.machine.0).max();
        let machine = Machine(last.unwrap_or_default().saturating_add(1));
        let key =
            NodeKey::from_seed(&SimRng::new(self.plan.seed, RngStream::Product, machine.0).bytes())
                .map_err(std::io::Error::other)?;
        let disk = MemoryDisk::new();
        disk.create_node(key.clone(), cluster)?;
        let host = Host::new(&self.environment, machine, None, key, disk);

        for plan in self.plan.keys.iter().filter(|plan| !plan.is_threshold) {
            let belongs_here = u64::try_from(plan.set).ok() == machine.0.checked_sub(1);
            if self.plan.features.keystore == Keystore::DevicePerKey && !belongs_here {
                continue;
            }
            if let Some(pair) = pair(plan.curve, plan.set) {
                host.signers.store(&pair, plan.starts_in_hsm());
            }
        }

        self.add(Arc::clone(&host));
        Ok(host)
    }

    pub fn add(&self, host: Arc<Host>) {
        self.network.add_machine(host.machine, &host.address());
        self.network
            .set_rtt(host.machine, self.plan.round_trip_ms(host.machine));
        self.hosts.lock().insert(host.machine, host);
    }

    #[must_use]
    pub fn host(&self, machine: Machine) -> Option<Arc<Host>> {
        self.hosts.lock().get(&machine).cloned()
    }

    /// Returns all machines, including clones and removed nodes.
    pub fn hosts(&self) -> Vec<Arc<Host>> {
        self.hosts.lock().values().cloned().collect()
    }

    /// Returns the process that runs on a machine.
    #[must_use]
    pub fn process(&self, machine: Machine) -> Option<Arc<SimProcess>> {
        self.host(machine)?.process()
    }

    /// See [`Host::running`].
    pub fn running(&self, machine: Machine) -> Option<RunningNode> {
        self.host(machine)?.running()
    }

    /// See [`Host::replica`].
    pub fn replica(&self, machine: Machine) -> Option<Replica> {
        self.host(machine)?.replica()
    }

    /// Returns the machines whose nodes belong to the cluster, as far as the operator knows.
    pub fn machines(&self) -> Vec<Machine> {
        self.hosts()
            .iter()
            .filter(|host| host.is_member())
            .map(|host| host.machine)
            .collect()
    }

    /// Returns the other machines of the cluster.
    #[must_use]
    pub fn others(&self, machine: Machine) -> Vec<Machine> {
        let mut others = self.machines();
        others.retain(|other| *other != machine);
        others
    }

    /// Draws a machine of the cluster.
    pub fn draw_machine(&self, rng: &mut SimRng) -> Machine {
        *rng.choose(&self.machines()).unwrap_or(&Machine(1))
    }

    /// Returns a machine whose node considers itself the leader. During a partition there can be
    /// several, in which case the one with the highest number is returned.
    pub fn leader(&self) -> Option<Machine> {
        self.hosts()
            .iter()
            .rfind(|host| host.is_leader())
            .map(|host| host.machine)
    }

    /// Waits until there is a leader and the other nodes know it. Returns false after `limit`.
    pub async fn wait_for_leader(&self, limit: Duration) -> bool {
        let end_us = self.history.at_us_after(limit);
        while self.history.at_us() < end_us {
            if self.agrees_on_leader() {
                return true;
            }
            sleep(Duration::from_millis(10)).await;
        }
        false
    }

    fn agrees_on_leader(&self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };

        let leader_id = self.node_of(leader).map(NodeId);
        self.others(leader).into_iter().all(|machine| {
            self.running(machine)
                .is_some_and(|running| running.cluster.view().borrow().leader == leader_id)
        })
    }

    /// Returns whether all of these machines report a fault tolerance of at least one.
    #[must_use]
    pub fn tolerates_a_failure(&self, machines: &[Machine]) -> bool {
        machines
            .iter()
            .all(|machine| self.host(*machine).and_then(|host| host.fault_tolerance()) >= Some(1))
    }

    /// Starts the process of a machine after a delay.
    pub fn start_later(&self, machine: Machine, delay: Duration) {
        if let Some(host) = self.host(machine) {
            host.start_later(delay);
        }
    }

    /// Tells the bakers, the operators and any pending faults to stop.
    pub fn start_healing(&self) {
        self.healing.store(true, Ordering::Relaxed);
    }

    /// Returns whether fault injection has ended.
    #[must_use]
    pub fn is_healing(&self) -> bool {
        self.healing.load(Ordering::Relaxed)
    }

    /// Stops the bakers from sending requests for a while.
    pub fn pause_bakers(&self, time: Duration) {
        let until = self.history.at_us_after(time);
        self.paused_until_us.fetch_max(until, Ordering::Relaxed);
    }

    #[must_use]
    pub fn are_bakers_paused(&self) -> bool {
        self.history.at_us() < self.paused_until_us.load(Ordering::Relaxed) && !self.is_healing()
    }

    /// Ends all processes and removes all machines.
    pub fn shutdown(&self) {
        let hosts = std::mem::take(&mut *self.hosts.lock());
        for host in hosts.values() {
            host.shutdown();
        }
    }
}

impl Deref for World {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.environment
    }
}
