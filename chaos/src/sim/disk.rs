//! Controls the timing and failures of a machine's fsyncs.
//!
//! The disk itself records what is durable, so the checker doesn't have to take a node's word for
//! it.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use checker::history::Event;
use parking_lot::Mutex;
use raft_store::memory::{Driver, MemoryDisk, Synced};
use tokio::sync::watch;
use tokio::time::sleep;

use super::environment::Environment;
use super::fault_point::{FaultPoint, SimProcess};
use super::network::Machine;
use super::recorder::{durable, entry};
use super::rng::{RngStream, SimRng};

/// Runs the fsyncs of one disk.
pub struct SimDisk {
    environment: Weak<Environment>,
    machine: Machine,
    disk: MemoryDisk,
    on_failure: OnFailure,
    hangs: watch::Sender<bool>,
    state: Mutex<State>,
}

/// Called with the reason when the disk has failed.
type OnFailure = Box<dyn Fn(&str) + Send + Sync>;

#[derive(Debug)]
struct State {
    /// The process that uses the disk.
    process: Option<Arc<SimProcess>>,
    rng: SimRng,
    fsync_us: (u64, u64),
    fail_next: bool,
    is_syncing: bool,
    /// An fsync was requested after the current one had begun.
    is_requested: bool,
}

impl SimDisk {
    /// Takes over the fsyncs of `disk`.
    pub fn mount(
        environment: &Arc<Environment>,
        machine: Machine,
        disk: &MemoryDisk,
        on_failure: OnFailure,
    ) -> Arc<Self> {
        let plan = &environment.plan;
        let sim_disk = Arc::new(Self {
            environment: Arc::downgrade(environment),
            machine,
            disk: disk.clone(),
            on_failure,
            hangs: watch::Sender::default(),
            state: Mutex::new(State {
                process: None,
                rng: SimRng::new(plan.seed, RngStream::Disk, machine.0),
                fsync_us: plan.fsync_us,
                fail_next: false,
                is_syncing: false,
                is_requested: false,
            }),
        });

        disk.set_driver(Arc::new(SyncHook(Arc::downgrade(&sim_disk))));
        sim_disk
    }

    /// Locks the disk for a process. Returns `false` if another process is using it.
    pub fn attach(&self, process: &Arc<SimProcess>) -> bool {
        let mut state = self.state.lock();
        if state.process.is_some() {
            return false;
        }

        state.process = Some(Arc::clone(process));
        true
    }

    /// Releases the disk, and returns the process that was using it.
    pub fn detach(&self) -> Option<Arc<SimProcess>> {
        self.state.lock().process.take()
    }

    /// Returns the process that is using the disk.
    pub fn process(&self) -> Option<Arc<SimProcess>> {
        self.state.lock().process.clone()
    }

    /// Sets the minimum and maximum duration of an fsync, in microseconds.
    pub fn set_fsync_time(&self, fsync_us: (u64, u64)) {
        self.state.lock().fsync_us = fsync_us;
    }

    /// While the disk hangs, no fsync completes.
    pub fn set_hanging(&self, hangs: bool) {
        self.hangs.send_replace(hangs);
    }

    /// Sets whether the next fsync fails and loses its data.
    pub fn fail_next_fsync(&self, fails: bool) {
        self.state.lock().fail_next = fails;
    }

    /// Draws how many of the `pending` unsynced batches survive a power cut. They are in one
    /// write-ahead log, so any prefix of them may be on disk.
    pub fn survivors(&self, pending: usize) -> usize {
        let pending = u64::try_from(pending).unwrap_or_default();
        let mut state = self.state.lock();
        let survivors = match state.rng.between(0, 3) {
            0 | 1 => 0,
            2 => state.rng.between(0, pending),
            _ => pending.saturating_sub(1),
        };
        usize::try_from(survivors).unwrap_or_default()
    }

    /// Runs fsyncs until none is requested.
    async fn run(self: Arc<Self>) {
        loop {
            self.state.lock().is_requested = false;
            if self.environment.strong_count() == 0 {
                return;
            }

            let process = self.process();
            if let Some(process) = &process {
                // If a fault ends the process here, the disk still completes its fsync.
                process.reach(FaultPoint::BeforeFsync).ok();
            }

            let sync = self.disk.begin_sync();
            sleep(self.fsync_time()).await;
            self.hangs.subscribe().wait_for(|hangs| !hangs).await.ok();

            let fails = std::mem::take(&mut self.state.lock().fail_next);
            if fails {
                self.disk.fail_sync(sync);
            } else {
                let is_synced = self.disk.finish_sync(sync);
                if is_synced && let Some(process) = &process {
                    process.reach(FaultPoint::AfterFsync).ok();
                }
            }

            let mut state = self.state.lock();
            if !state.is_requested {
                state.is_syncing = false;
                return;
            }
        }
    }

    fn fsync_time(&self) -> Duration {
        let mut state = self.state.lock();
        let (min, max) = state.fsync_us;
        state.rng.micros(min, max)
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "SimDisk({:?})", self.machine)
    }
}

/// Starts the fsyncs that the node requests, and records their results in the history.
///
/// The reference is weak because the [`SimDisk`] owns the [`MemoryDisk`], which owns this hook.
#[derive(Debug)]
struct SyncHook(Weak<SimDisk>);

impl Driver for SyncHook {
    fn sync_requested(&self) {
        let Some(disk) = self.0.upgrade() else {
            return;
        };

        let mut state = disk.state.lock();
        state.is_requested = true;
        if !state.is_syncing {
            state.is_syncing = true;
            tokio::spawn(Arc::clone(&disk).run());
        }
    }

    fn durable(&self, synced: &[Synced]) {
        let Some(disk) = self.0.upgrade() else {
            return;
        };
        let Some(environment) = disk.environment.upgrade() else {
            return;
        };
        let machine = disk.machine;
        let Some(node) = environment.node_of(machine) else {
            return;
        };

        let Environment {
            history, coverage, ..
        } = &*environment;
        for synced in synced {
            match synced {
                Synced::Vote(vote) => history.write(Event::VoteDurable {
                    node,
                    term: vote.leader_id.term,
                    candidate: vote.leader_id.voted_for.0,
                }),
                // A cloned disk must not count toward a quorum.
                Synced::Entry(_) | Synced::Truncated(_) | Synced::Purged(_)
                    if machine.is_copy() => {}
                Synced::Entry(logged) => history.write(durable(node, logged)),
                Synced::Truncated(from) => {
                    coverage.count("event: tail truncated");
                    history.write(Event::Truncated { node, from: *from });
                }
                Synced::Purged(upto) => {
                    coverage.count("event: log purged");
                    let upto = entry((*upto).into());
                    history.write(Event::SnapshotDurable { node, upto });
                }
            }
        }
    }

    fn stopped(&self, reason: &str) {
        if let Some(disk) = self.0.upgrade() {
            (disk.on_failure)(reason);
        }
    }
}
