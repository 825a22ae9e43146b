//! One machine: its disk, its signers and its process.

mod ending;
mod process;

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use node::api::SignerService;
use node::cluster::{Cluster, MemberSpec};
use node::config::Times;
use node::ops::health::Monitor;
use node::run::Drain;
use parking_lot::Mutex;
use raft_store::identity::NodeKey;
use raft_store::memory::MemoryDisk;
use raft_store::runtime;
use rules::names::Address;
use tokio::time::sleep;

use self::ending::EXIT_IO;
use super::disk::SimDisk;
use super::environment::Environment;
use super::fault_point::ProcessRun;
use super::network::Machine;
use super::signer::Signers;

/// One machine.
pub struct Host {
    /// Its number.
    pub machine: Machine,
    /// The key in its data directory.
    pub key: NodeKey,
    /// Its disk.
    pub disk: MemoryDisk,
    /// The timing and the faults of its disk.
    pub sim_disk: Arc<SimDisk>,
    /// Its signers.
    pub signers: Arc<Signers>,
    environment: Arc<Environment>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The address for peers.
    address: Address,
    boots: u64,
    running: Option<Running>,
    /// A fault replaced the disk: the node may refuse to run, and stays down then.
    disk_replaced: bool,
    membership: Membership,
    /// The machine stays off, whatever would start it.
    is_off: bool,
    leftovers: Leftovers,
}

/// Whether the node of a machine belongs to the cluster.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Membership {
    /// It belongs to it, or will.
    #[default]
    Member,
    /// The operator removes it.
    Leaving,
    /// It was removed.
    Removed,
    /// Its cluster lost its majority, and the keys were recovered in another one.
    Lost,
}

/// What the last process left on the disk.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Leftovers {
    #[default]
    Nothing,
    UnsyncedBytes,
    LostTail,
}

/// A node in a simulated cluster.
pub type Node = Cluster;

/// A process that has joined its cluster.
#[derive(Clone)]
pub struct Running {
    /// The process.
    pub process: Arc<ProcessRun>,
    /// The node.
    pub cluster: Node,
    /// What `/readyz` reports, in schedules that have a load balancer.
    pub monitor: Option<Monitor>,
    /// How it shuts down.
    pub drain: Drain,
    /// The signer API, once the node is a member of a cluster.
    pub signer: Arc<OnceLock<Arc<SignerService>>>,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Crash {
    /// It is killed. Its unsynced writes stay in the page cache.
    Kill,
    /// The machine loses power, and with it some or all unsynced writes.
    PowerCut,
}

impl Host {
    /// Creates a machine without a running process. Without `address`, it gets its own one.
    pub fn new(
        environment: &Arc<Environment>,
        machine: Machine,
        address: Option<Address>,
        key: NodeKey,
        disk: MemoryDisk,
    ) -> Arc<Self> {
        Arc::new_cyclic(|own: &Weak<Self>| {
            let own = Weak::clone(own);
            let on_failure = move |reason: &str| {
                if let Some(host) = own.upgrade() {
                    host.exited(EXIT_IO, reason);
                }
            };
            Self {
                machine,
                key,
                sim_disk: SimDisk::mount(environment, machine, &disk, Box::new(on_failure)),
                disk,
                signers: Signers::new(environment, machine),
                environment: Arc::clone(environment),
                state: Mutex::new(State {
                    address: address.unwrap_or_else(|| address_of(machine, 7101)),
                    ..State::default()
                }),
            }
        })
    }

    /// Returns the address for peers.
    pub fn address(&self) -> Address {
        self.state.lock().address.clone()
    }

    /// Gives the machine another address, from its next start on.
    pub fn change_address(&self) {
        let mut state = self.state.lock();
        state.address = address_of(self.machine, state.boots.saturating_add(7101));
        let network = &self.environment.network;
        network.add_machine(self.machine, &state.address);
    }

    /// Returns the argument for `quorate cluster bootstrap`.
    ///
    /// # Panics
    /// Never: the text is always valid.
    #[expect(clippy::expect_used, reason = "the text is always valid")]
    pub fn member(&self) -> MemberSpec {
        let member = format!("{}#{}", self.address(), self.key.fingerprint());
        member.parse().expect("a valid member")
    }

    /// Returns the process that runs or starts here.
    pub fn process(&self) -> Option<Arc<ProcessRun>> {
        self.sim_disk.process()
    }

    /// Returns the process, once it has joined the cluster.
    pub fn running(&self) -> Option<Running> {
        self.state.lock().running.clone()
    }

    /// Returns whether this node is the leader, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        let running = self.running();
        running.is_some_and(|running| running.cluster.view().borrow().is_leader)
    }

    /// Returns the node whose disk, or a copy of it, this machine has, once it has joined.
    pub fn node(&self) -> Option<u64> {
        self.environment.node_of(self.machine)
    }

    /// Returns whether the node is in the cluster, as far as the operator knows.
    #[must_use]
    pub fn is_member(&self) -> bool {
        let gone = matches!(self.membership(), Membership::Removed | Membership::Lost);
        !gone && !self.machine.is_copy() && self.node().is_some()
    }

    /// Returns whether the operator removes or has removed the node.
    pub fn membership(&self) -> Membership {
        self.state.lock().membership
    }

    /// Records what the operator does with the node.
    pub fn set_membership(&self, membership: Membership) {
        self.state.lock().membership = membership;
    }

    /// Switches the machine off permanently, or allows it to start again.
    pub fn set_off(&self, is_off: bool) {
        if is_off {
            self.crash(Crash::PowerCut);
        }
        self.state.lock().is_off = is_off;
    }

    /// Records that a fault replaced the disk. The process may exit, and is not started again.
    pub fn mark_disk_replaced(&self) {
        self.state.lock().disk_replaced = true;
    }

    /// Returns whether a fault replaced the disk.
    #[must_use]
    pub fn disk_replaced(&self) -> bool {
        self.state.lock().disk_replaced
    }

    /// Lets the next process draw the same random boot as the last one.
    pub fn repeat_boot(&self) {
        let mut state = self.state.lock();
        state.boots = state.boots.saturating_sub(1);
    }

    /// Returns what the status of its node says about spare nodes.
    pub fn fault_tolerance(&self) -> Option<usize> {
        let cluster = self.running()?.cluster;
        let (own, view) = (cluster.capabilities(), cluster.view());
        view.borrow().may_fail(&own, &Times::default())
    }

    /// Starts a process, unless one is running.
    pub fn start(self: &Arc<Self>) {
        let process = Arc::new(ProcessRun::new());
        if self.state.lock().is_off || !self.sim_disk.attach(&process) {
            return;
        }
        self.environment.network.set_power(self.machine, true);
        let boot = {
            let mut state = self.state.lock();
            state.boots = state.boots.saturating_add(1);
            let coverage = &self.environment.coverage;
            match std::mem::take(&mut state.leftovers) {
                Leftovers::Nothing => {}
                Leftovers::UnsyncedBytes => coverage.count("event: restart over unsynced bytes"),
                Leftovers::LostTail => coverage.count("event: restart after a lost tail"),
            }
            state.boots
        };
        let host = Arc::clone(self);
        let tasks = process.tasks().clone();
        tasks.spawn(async move {
            match host.join_cluster(&process, boot).await {
                Ok(running) => host.run(running).await,
                Err((code, reason)) => host.exited(code, &reason),
            }
        });
    }

    /// Starts the process after a delay, unless a fault has replaced the disk by then.
    pub fn start_later(self: &Arc<Self>, delay: Duration) {
        let host = Arc::clone(self);
        tokio::spawn(async move {
            sleep(delay).await;
            if !host.disk_replaced() {
                host.start();
            }
        });
    }

    /// Serves requests until the node has to stop.
    async fn run(self: &Arc<Self>, running: Running) {
        let cluster = running.cluster.clone();
        self.state.lock().running = Some(running.clone());
        let keyring = self.signers.keyring(&running.process);
        let drain = running.drain.clone();
        runtime::spawn(process::serve_signer(
            running,
            keyring,
            Arc::clone(&self.signers),
            self.environment.plan.times(),
        ));
        runtime::spawn(process::monitor_chain(
            cluster.clone(),
            self.environment.mempool.clone(),
            self.environment.plan.theme,
        ));
        let stop = tokio::select! {
            stop = cluster.must_stop() => stop,
            () = cluster.left() => {
                drain.run(&cluster).await;
                cluster.leave()
            }
        };
        self.exited(stop.exit.code(), &stop.what);
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Running({:?})", self.cluster)
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Host({:?})", self.machine)
    }
}

/// Returns an address of the range for documentation (RFC 5737).
fn address_of(machine: Machine, port: u64) -> Address {
    format!("192.0.2.{}:{port}", machine.0)
        .parse()
        .unwrap_or_default()
}
