//! Repeats the startup checks while the node is running.
//!
//! A node works from memory, so damage to its files would otherwise stay hidden until a power cut
//! restarts all nodes at once. A node that finds damage reports it and keeps running, because the
//! cluster may need its vote to replace it.

use std::sync::Arc;
use std::time::Duration;

use raft_store::data_dir::DataDirError;
use raft_store::runtime;
use rules::NodeId;
use status::Fault;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Observer;
use crate::config::Config;
use crate::exit::ExitError;
use crate::keys::threshold_keys::ThresholdKeys;
use crate::tasks::propagate_panic;

const MINUTES_PER_HOUR: u32 = 60;
const MINUTES_PER_DAY: u32 = 24 * MINUTES_PER_HOUR;

/// How soon a failed check is repeated, so that the problem clears by itself after a repair.
const RECHECK_MINUTES: u32 = 10;

/// How long a check can take before that is a fault in itself.
const TIMEOUT_MINUTES: u32 = 10;

/// A check must fail this many times in a row, because it can catch a file in the middle of an
/// update.
const FAILURES_TO_REPORT: u32 = 3;

/// How long after a log entry the rollback guard can take to follow.
const GUARD_DELAY: Duration = Duration::from_secs(1);

/// The name under which the result is kept among the node's faults.
const COMPONENT: &str = "files";

impl Observer {
    /// Checks the files once a day, until aborted.
    pub(crate) async fn check_files_daily(self: Arc<Self>) {
        let period = self.config.times.minute().saturating_mul(RECHECK_MINUTES);

        for periods in 1..=u64::MAX {
            sleep(period).await;

            let uptime_minutes = periods.saturating_mul(RECHECK_MINUTES.into());
            let own_id = self.cluster.view().borrow().own_id;
            let is_due = own_id.is_some_and(|id| is_daily_check_due(id, uptime_minutes));
            if is_due || self.faults.contains(COMPONENT) {
                self.check_files().await;
            }
        }
    }

    /// Checks the files and publishes the result. Returns whether they are intact.
    pub(crate) async fn check_files(self: &Arc<Self>) -> bool {
        // The task keeps the lock and publishes its result even if our caller gives up.
        let running = Arc::clone(&self.file_check_lock).lock_owned().await;
        let observer = Arc::clone(self);
        let check = runtime::spawn(async move {
            let _running = running;
            let fault = observer.find_fault_in_background().await;
            let is_intact = fault.is_none();
            observer.publish(fault);
            is_intact
        });
        propagate_panic(check.await).unwrap_or(false)
    }

    /// Waits for as long as the check takes, because a thread that hangs in a read can't be stopped.
    async fn find_fault_in_background(self: &Arc<Self>) -> Option<Fault> {
        let unfinished = Fault::UnreadableFiles {
            error: "reading the node's files has not finished, so a disk or mount may be hanging"
                .to_owned(),
        };
        let limit = self.config.times.minute().saturating_mul(TIMEOUT_MINUTES);
        let observer = Arc::clone(self);
        let mut check = spawn_blocking(move || observer.find_persistent_fault());

        let result = match timeout(limit, &mut check).await {
            Ok(result) => result,
            Err(_elapsed) => {
                // A hanging check doesn't disprove known damage.
                if !self.faults.contains(COMPONENT) {
                    self.publish(Some(unfinished.clone()));
                }
                check.await
            }
        };
        propagate_panic(result).unwrap_or(Some(unfinished))
    }

    fn publish(&self, fault: Option<Fault>) {
        match &fault {
            Some(fault) => tracing::error!("{fault}"),
            None => tracing::info!("checked the files that the next start needs"),
        }

        self.cluster
            .set_damaged(matches!(fault, Some(Fault::DamagedData { .. })));
        self.faults.set(COMPONENT, fault);
    }

    fn find_persistent_fault(&self) -> Option<Fault> {
        // A node repairs its guard with the next write, so the pauses must outlast an idle period.
        // Slow disks prolong that period, and the next check then withdraws the report.
        let idle_period = self.config.times.idle_max().saturating_add(GUARD_DELAY);
        let pause = idle_period
            .checked_div(FAILURES_TO_REPORT - 1)
            .unwrap_or(idle_period);

        for _ in 1..FAILURES_TO_REPORT {
            self.find_fault()?;
            std::thread::sleep(pause);
        }
        self.find_fault()
    }

    fn find_fault(&self) -> Option<Fault> {
        let error = match self.cluster.data_dir().inspect_disk() {
            Ok(()) => {
                self.verify_key_files()
                    .and_then(|()| self.verify_config())
                    .err()?
                    .message
            }
            // This could be as harmless as a wrong file mode, but doesn't disprove known damage.
            Err(DataDirError::Io(error)) if !self.cluster.capabilities().is_damaged => {
                error.to_string()
            }
            // The usual advice, to create a node or correct `data_dir`, is for a first start.
            Err(DataDirError::Empty(path) | DataDirError::NotADataDir { path, .. }) => {
                let error = format!("{}: the node's files are missing", path.display());
                return Some(Fault::DamagedData { error });
            }
            Err(error) => {
                return Some(Fault::DamagedData {
                    error: error.to_string(),
                });
            }
        };
        Some(Fault::UnreadableFiles { error })
    }

    fn verify_config(&self) -> Result<(), ExitError> {
        let Some(file) = &self.config.file else {
            return Ok(());
        };

        // The details can quote the file, and the status page is open to anyone who can reach it.
        Config::load(file).map(drop).map_err(|_details| {
            ExitError::failed(format!(
                "{} is invalid, or the node cannot read it; `quorate config check` shows why",
                file.display()
            ))
        })
    }

    fn verify_key_files(&self) -> Result<(), ExitError> {
        let enabled: Vec<_> = self.cluster.capabilities().can_sign.into_keys().collect();
        self.keyring.verify_files(&enabled)?;
        ThresholdKeys::load(&self.config).map(drop)
    }
}

/// Gives each node its own hour, counting back from the end of each day of uptime, so that nodes
/// that booted together don't all read their disks at once.
fn is_daily_check_due(node: NodeId, uptime_minutes: u64) -> bool {
    let lead = node.0.saturating_mul(MINUTES_PER_HOUR.into());
    uptime_minutes
        .saturating_add(lead)
        .is_multiple_of(MINUTES_PER_DAY.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_checks_once_a_day_at_its_own_hour() {
        let hours = |id| -> Vec<u64> {
            let wake_ups = (1..=2 * 144).map(|periods| periods * u64::from(RECHECK_MINUTES));
            wake_ups
                .filter(|minutes| is_daily_check_due(NodeId(id), *minutes))
                .map(|minutes| minutes / 60)
                .collect()
        };

        assert_eq!(
            [1, 2, 3, 24, 29].map(hours),
            [[23, 47], [22, 46], [21, 45], [24, 48], [19, 43]]
        );
    }
}
