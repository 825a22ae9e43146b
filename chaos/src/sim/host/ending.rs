//! The ways in which the process of a machine ends.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use tokio::time::timeout;

use super::{Crash, Host, Leftovers, Membership};
use crate::sim::plan::Theme;

/// Longer than any drain takes.
const DRAIN_LIMIT: Duration = Duration::from_secs(20);
/// The exit code after a disk error. systemd restarts the process then.
pub(super) const EXIT_IO: u8 = 74;
/// The exit code of a node that was removed from its cluster.
const EXIT_FOREIGN: u8 = 66;

impl Host {
    /// Ends the process. Returns false if none was running.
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
        if self
            .disk
            .tear_overwrite(|length| self.sim_disk.survivors(length))
        {
            self.environment
                .coverage
                .count("disk: rollback guard write interrupted");
        }
        if pending == 0 {
            return Leftovers::Nothing;
        }
        self.environment.coverage.count(if survivors == 0 {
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

    /// Shuts the node down as an operator does: it drains and exits with code 0.
    pub async fn drain(&self) -> bool {
        let Some(running) = self.running() else {
            return false;
        };
        let (drain, cluster) = (running.drain.clone(), running.cluster.clone());
        let draining = running
            .process
            .tasks()
            .spawn(async move { drain.run(&cluster).await });
        let drained = timeout(DRAIN_LIMIT, running.process.unless_ended(draining)).await;
        if !matches!(drained, Ok(Ok(Ok(())))) || !self.end_process() {
            return false;
        }
        self.disk.crash();
        self.record_exit(Some(0));
        true
    }

    /// Handles a process that exited without a fault. Like systemd, it restarts the process after
    /// an I/O error only.
    pub fn exited(self: &Arc<Self>, code: u8, reason: &str) {
        if !self.end_process() {
            return;
        }
        self.disk.crash();
        self.record_exit(Some(code.into()));
        match code {
            EXIT_FOREIGN if self.membership() == Membership::Lost => {
                self.environment.coverage.count("event: old node stopped");
                self.set_membership(Membership::Removed);
            }
            EXIT_IO => self.start_later(Duration::from_secs(1)),
            EXIT_FOREIGN if self.membership() != Membership::Member => {
                self.environment
                    .coverage
                    .count("event: removed node stopped");
                self.set_membership(Membership::Removed);
            }
            _ if self.environment.plan.theme == Theme::Traitor => {
                self.environment
                    .coverage
                    .count("byzantine node: stopped a node");
                self.start_later(Duration::from_secs(1));
            }
            _ if self.disk_replaced() => {
                self.environment
                    .coverage
                    .count("event: untrusted peer stopped");
            }
            _ => {
                let text = format!("{self:?} exited with {code}: {reason}");
                self.environment.add_unexplained(text);
            }
        }
    }

    /// Ends the process at the end of the run.
    pub fn end(&self) {
        self.end_process();
        self.disk.crash();
    }

    fn end_process(&self) -> bool {
        let Some(process) = self.sim_disk.detach() else {
            return false;
        };
        process.end();
        self.state.lock().running = None;
        true
    }

    fn record_exit(&self, code: Option<i32>) {
        if let Some(node) = self.node() {
            self.environment.history.write(Event::Ended { node, code });
        }
    }
}
