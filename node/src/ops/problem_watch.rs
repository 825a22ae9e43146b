//! Follows the problem list over time, to log its changes and to decide when an alert is due.
//!
//! Every node does this, because there may be no leader, and because a new leader must know how
//! long each problem has lasted.

use std::sync::Arc;
use std::time::Duration;

use raft_store::runtime::run_blocking;
use status::{AlertState, ProblemChange, ProblemLog, Severity};
use tokio::sync::watch;
use tracing::field::display;

use crate::cluster::Cluster;
use crate::facts::{Observer, milliseconds};
use crate::metrics::Metrics;

const TARGET: &str = "quorate::problem";

/// Keeps a very short `witness_interval` from occupying a core.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Examines the status at every interval, and publishes why the monitoring pings must pause, if
/// they must. Runs until aborted.
pub(crate) async fn run(
    observer: Arc<Observer>,
    cluster: Cluster,
    metrics: Arc<Metrics>,
    interval: Duration,
    pause_reason: watch::Sender<Option<String>>,
) {
    let mut alerts = AlertState::default();
    let mut log = ProblemLog::default();
    let interval = interval.max(INTERVAL_MIN);

    loop {
        cluster.ticker().next(interval).await;

        // With many keys, this takes long enough to delay a heartbeat.
        let status = run_blocking(|| observer.status());
        let now_ms = milliseconds(metrics.uptime());
        for change in log.update(&status, now_ms) {
            write(&change);
        }

        observer.record_lasting_topics(alerts.lasting_topics(&status, now_ms));
        pause_reason.send_replace(alerts.pause_reason(&status, now_ms));
    }
}

/// Leaves out the fix, which could be wrong by the time that someone reads the log.
fn write(change: &ProblemChange) {
    let (event, problem, is_present) = match change {
        ProblemChange::Appeared(problem) => ("problem appeared", problem, true),
        ProblemChange::Changed(problem) => ("problem changed", problem, true),
        ProblemChange::Cleared(problem) => ("problem cleared", problem, false),
    };
    let code = problem.code.name();
    let cost = problem.severity.name();
    let key = problem.key.map(display);
    let what = &problem.diagnosis;

    if is_present && problem.severity <= Severity::Later {
        tracing::warn!(target: TARGET, code, cost, key, what, "{event}");
    } else {
        tracing::info!(target: TARGET, code, cost, key, what, "{event}");
    }
}
