//! A simulated machine, and the life cycle of the node process that runs on it.

mod process;

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use checker::history::Event;
use node::api::SignerService;
use node::cluster::{Cluster, MemberSpec, View};
use node::config::Times;
use node::ops::health::Monitor;
use node::run::Drain;
use parking_lot::Mutex;
use raft_store::identity::NodeKey;
use raft_store::memory::MemoryDisk;
use raft_store::replica::Replica;
use raft_store::runtime;
use rules::names::Address;
use tokio::time::{sleep, timeout};

use super::disk::SimDisk;
use super::environment::Environment;
use super::fault_point::SimProcess;
use super::keyring;
use super::network::Machine;
use super::signer::Signers;
use super::theme::Theme;
use super::transport::SimTransport;

/// Longer than any drain takes.
const DRAIN_LIMIT: Duration = Duration::from_secs(20);
/// The exit code after a disk error.
const EXIT_IO: u8 = 74;
/// The exit code of a node that was removed from its cluster.
const EXIT_FOREIGN: u8 = 66;

/// A machine with its disk and signers, and at most one process.
pub struct Host {
    pub machine: Machine,
    /// The node key, which identifies the node to its peers.
    pub key: NodeKey,
    pub disk: MemoryDisk,
    /// Controls the timing and failures of `disk`.
    pub sim_disk: Arc<SimDisk>,
    pub signers: Arc<Signers>,
    environment: Arc<Environment>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The address for peers.
    address: Address,
    boots: u64,
    running: Option<RunningNode>,
    /// The nodes that ended without [`Cluster::shutdown`], which their key holders keep alive.
    /// They're freed with the host, because freeing a node wakes its tasks, and doing that during
    /// the run could change the history of a saved seed.
    crashed: Vec<Cluster>,
    /// After a fault has replaced the disk, the node may refuse to run, and isn't restarted.
    disk_replaced: bool,
    membership: Membership,
    /// While this is set, attempts to start the node have no effect.
    is_off: bool,
    leftovers: Leftovers,
}

/// A node's place in the cluster, from the operator's point of view.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Membership {
    /// The node is a member or is joining.
    #[default]
    Member,
    /// The operator has started to remove the node.
    Leaving,
    Removed,
    /// The node belongs to a cluster other than the one that the history describes, usually because
    /// its keys were recovered elsewhere.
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

/// Handles to a node that has finished starting up.
#[derive(Clone)]
pub struct RunningNode {
    pub process: Arc<SimProcess>,
    pub cluster: Cluster,
    /// What `/readyz` reports, in schedules that have a load balancer.
    pub monitor: Option<Monitor>,
    pub drain: Drain,
    /// The signer API, once the node is a member of a cluster.
    pub signer: Arc<OnceLock<Arc<SignerService>>>,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Crash {
    /// Like SIGKILL. Unsynced writes stay in the page cache.
    Kill,
    /// The machine loses power, and with it some or all unsynced writes.
    PowerCut,
}

impl Host {
    /// Creates a machine without starting its node. The address defaults to a unique one.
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
                    host.on_exit(EXIT_IO, reason);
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

    /// Connects a process to the network under this machine's identity.
    pub fn transport(&self, process: &Arc<SimProcess>) -> SimTransport {
        SimTransport {
            environment: Arc::downgrade(&self.environment),
            machine: self.machine,
            address: self.address(),
            key: self.key.fingerprint(),
            process: Arc::clone(process),
        }
    }

    /// Returns the current process, even if it is still starting up.
    pub fn process(&self) -> Option<Arc<SimProcess>> {
        self.sim_disk.process()
    }

    /// Returns the node, unless it is down or still starting up.
    pub fn running(&self) -> Option<RunningNode> {
        self.state.lock().running.clone()
    }

    pub fn cluster(&self) -> Option<Cluster> {
        Some(self.running()?.cluster)
    }

    /// Returns the node's replica, if the node is running and has joined a cluster.
    pub fn replica(&self) -> Option<Replica> {
        self.cluster()?.replica().cloned()
    }

    /// Returns a copy of the running node's view of its cluster.
    pub fn view(&self) -> Option<View> {
        Some(self.cluster()?.view().borrow().clone())
    }

    /// Returns whether this node is the leader, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.cluster()
            .is_some_and(|cluster| cluster.view().borrow().is_leader)
    }

    /// Returns the node ID, or `None` before the node has joined a cluster.
    pub fn node(&self) -> Option<u64> {
        self.environment.node_of(self.machine)
    }

    /// Returns whether the node is in the cluster, as far as the operator knows.
    #[must_use]
    pub fn is_member(&self) -> bool {
        let gone = matches!(self.membership(), Membership::Removed | Membership::Lost);
        !gone && !self.machine.is_copy() && self.node().is_some()
    }

    pub fn membership(&self) -> Membership {
        self.state.lock().membership
    }

    pub fn set_membership(&self, membership: Membership) {
        self.state.lock().membership = membership;
    }

    /// Switches the machine off permanently, or allows it to start again.
    pub fn set_powered_off(&self, is_off: bool) {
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

    /// Makes the next process reuse the previous one's boot nonce.
    pub fn reuse_boot_nonce(&self) {
        let mut state = self.state.lock();
        state.boots = state.boots.saturating_sub(1);
    }

    /// Returns the fault tolerance that the node's status reports.
    pub fn fault_tolerance(&self) -> Option<usize> {
        let cluster = self.cluster()?;
        let capabilities = cluster.capabilities();
        cluster
            .view()
            .borrow()
            .fault_tolerance(&capabilities, &Times::default())
    }

    /// Starts a process, unless one is running.
    pub fn start(self: &Arc<Self>) {
        let process = Arc::new(SimProcess::new());
        if self.state.lock().is_off {
            return;
        }
        let is_attached = self.sim_disk.attach(&process);
        if !is_attached {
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
            match process::start_node(&host, &process, boot).await {
                Ok(running) => host.run(running).await,
                Err(error) => host.on_exit(error.exit_code, &error.reason),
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
    async fn run(self: &Arc<Self>, running: RunningNode) {
        let cluster = running.cluster.clone();
        self.state.lock().running = Some(running.clone());

        let keyring = Arc::new(keyring::open(
            &self.environment,
            &self.signers,
            &running.process,
        ));
        let drain = running.drain.clone();
        runtime::spawn(process::serve_signer(
            running,
            keyring,
            Arc::clone(&self.signers),
            Arc::clone(&self.environment),
            self.machine,
        ));
        runtime::spawn(process::monitor_chain(
            cluster.clone(),
            self.environment.mempool.clone(),
            self.environment.plan.theme,
        ));

        let stop = tokio::select! {
            stop = cluster.wait_for_fatal_error() => stop,
            () = cluster.wait_until_removed() => {
                drain.run(&cluster).await;
                cluster.leave()
            }
        };
        self.on_exit(stop.exit.code(), &stop.message);
    }

    /// Ends the process abruptly. Returns `false` if none was running.
    pub fn crash(&self, crash: Crash) -> bool {
        if !self.end_process() {
            return false;
        }

        let pending = self.disk.unsynced();
        let leftovers = match crash {
            Crash::Kill => {
                self.disk.crash();
                if pending > 0 {
                    Leftovers::UnsyncedBytes
                } else {
                    Leftovers::Nothing
                }
            }
            Crash::PowerCut => self.cut_power(pending),
        };
        self.state.lock().leftovers = leftovers;
        self.record_exit(None);
        true
    }

    /// Drops some or all unsynced writes.
    fn cut_power(&self, pending: usize) -> Leftovers {
        self.environment.network.set_power(self.machine, false);
        let survivors = self.sim_disk.survivors(pending);
        self.disk.power_cut(survivors);

        let coverage = &self.environment.coverage;
        let is_torn = self
            .disk
            .tear_overwrite(|length| self.sim_disk.survivors(length));
        if is_torn {
            coverage.count("disk: rollback guard write interrupted");
        }

        if pending == 0 {
            return Leftovers::Nothing;
        }
        coverage.count(if survivors == 0 {
            "disk: unsynced tail lost"
        } else {
            "disk: part of the tail survived"
        });
        Leftovers::LostTail
    }

    /// Drops the unsynced writes that a killed process left in the page cache.
    pub fn cut_power_while_down(&self) {
        if self.process().is_none() {
            let leftovers = self.cut_power(self.disk.unsynced());
            self.state.lock().leftovers = leftovers;
        }
    }

    /// Shuts the node down gracefully, as an operator would. Returns whether it exited with code 0.
    pub async fn drain(&self) -> bool {
        let Some(running) = self.running() else {
            return false;
        };

        let drain = running.drain.clone();
        let cluster = running.cluster.clone();
        let draining = running
            .process
            .tasks()
            .spawn(async move { drain.run(&cluster).await });
        let drained = timeout(DRAIN_LIMIT, running.process.unless_ended(draining)).await;
        if !matches!(drained, Ok(Ok(Ok(())))) {
            return false;
        }

        let was_running = self.end_process();
        if was_running {
            self.disk.crash();
            self.record_exit(Some(0));
        }
        was_running
    }

    /// Handles a process that exited on its own, and fails the run if nothing justifies the exit.
    pub fn on_exit(self: &Arc<Self>, code: u8, reason: &str) {
        if !self.end_process() {
            return;
        }
        self.disk.crash();
        self.record_exit(Some(code.into()));

        let coverage = &self.environment.coverage;
        match code {
            EXIT_FOREIGN if self.membership() == Membership::Lost => {
                coverage.count("event: old node stopped");
                self.set_membership(Membership::Removed);
            }
            // As under systemd, the node is restarted after a disk error.
            EXIT_IO => self.start_later(Duration::from_secs(1)),
            EXIT_FOREIGN if self.membership() != Membership::Member => {
                coverage.count("event: removed node stopped");
                self.set_membership(Membership::Removed);
            }
            _ if self.environment.plan.theme == Theme::Traitor => {
                coverage.count("byzantine node: stopped a node");
                self.start_later(Duration::from_secs(1));
            }
            _ if self.disk_replaced() => coverage.count("event: untrusted peer stopped"),
            _ => {
                let text = format!("{self:?} exited unexpectedly with code {code}: {reason}");
                self.environment.add_unexplained(text);
            }
        }
    }

    /// Ends the process at the end of the run.
    pub fn shutdown(&self) {
        self.end_process();
        self.disk.crash();
    }

    /// Returns `false` if no process was running.
    fn end_process(&self) -> bool {
        let Some(process) = self.sim_disk.detach() else {
            return false;
        };
        process.kill();

        let mut state = self.state.lock();
        if let Some(running) = state.running.take()
            && running.cluster.key_holder().is_some()
        {
            state.crashed.push(running.cluster);
        }
        true
    }

    fn record_exit(&self, code: Option<i32>) {
        if let Some(node) = self.node() {
            self.environment.history.write(Event::Ended { node, code });
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // A run that returns early leaves its nodes running.
        self.shutdown();
        for cluster in &self.state.get_mut().crashed {
            cluster.clear_key_holder();
        }
    }
}

impl fmt::Debug for RunningNode {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Running({:?})", self.cluster)
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Host({:?})", self.machine)
    }
}

/// Returns an address in the range that RFC 5737 reserves for documentation.
fn address_of(machine: Machine, port: u64) -> Address {
    format!("192.0.2.{}:{port}", machine.0)
        .parse()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::plan::Plan;
    use crate::sim::setup::{create_cluster, in_virtual_time};
    use crate::sim::world::World;

    #[test]
    fn a_finished_run_frees_its_disks_and_crashed_nodes() {
        let (disk, key_holder) = in_virtual_time(1, async {
            let world = World::new(Plan::draw(1, Duration::from_secs(10), Some(Theme::Members)));
            create_cluster(&world).await.unwrap();
            let host = world.host(Machine(1)).unwrap();
            let key_holder = host.cluster().unwrap().key_holder().unwrap();

            assert!(host.crash(Crash::Kill));
            world.shutdown();
            (Arc::downgrade(&host.sim_disk), Arc::downgrade(&key_holder))
        });

        assert_eq!(disk.strong_count(), 0);
        assert_eq!(key_holder.strong_count(), 0);
    }
}
