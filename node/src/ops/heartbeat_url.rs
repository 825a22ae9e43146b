//! Sends a monitoring ping once a minute while the cluster is healthy.
//!
//! The receiving service alerts the operator when the pings stop, which works even if the whole
//! cluster is down.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::config::HeartbeatUrl;
use crate::http_client::{self, describe};
use crate::metrics::Faults;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends pings whenever this node is the leader, until aborted. Each ping needs a fresh verdict
/// from [`problem_watch`](super::problem_watch), so the pings stop if that task does.
pub(crate) async fn send(
    url: HeartbeatUrl,
    interval: Duration,
    cluster: Cluster,
    faults: Faults,
    mut pause_reasons: watch::Receiver<Option<String>>,
) {
    let mut sent_at: Option<Instant> = None;
    let mut is_paused = false;

    while pause_reasons.changed().await.is_ok() {
        let pause_reason = pause_reasons.borrow_and_update().clone();
        if !cluster.view().borrow().is_leader {
            faults.set_setting_error("heartbeat_url", None);
            continue;
        }

        match &pause_reason {
            Some(problem) if !is_paused => tracing::warn!("suspending monitoring pings: {problem}"),
            None if is_paused => tracing::info!("resuming monitoring pings"),
            Some(_) | None => {}
        }
        is_paused = pause_reason.is_some();

        if !is_paused && sent_at.is_none_or(|at| at.elapsed() >= interval) {
            sent_at = Some(Instant::now());
            let error = request(&url).await.err();
            faults.set_setting_error("heartbeat_url", error);
        }
    }
}

/// Sends one monitoring ping.
pub async fn request(url: &HeartbeatUrl) -> Result<(), String> {
    url.check()?;

    let unreachable =
        |error: reqwest::Error| format!("{url} is unreachable: {}", describe(&error.without_url()));
    let http = http_client::for_url(url.secret().as_str(), REQUEST_TIMEOUT).map_err(unreachable)?;
    let mut response = http
        .get(url.secret().clone())
        .send()
        .await
        .map_err(unreachable)?;
    if !response.status().is_success() {
        return Err(format!("{url} responded with {}", response.status()));
    }

    // Healthchecks.io responds with 200 even when it discards a ping, and explains in the body.
    let body = response
        .chunk()
        .await
        .map_err(unreachable)?
        .unwrap_or_default();
    if body.starts_with(b"OK (not found") {
        return Err(format!(
            "{url} responded with \"OK (not found)\", so it has no check with this URL"
        ));
    }
    if body.starts_with(b"OK (") {
        return Err(format!("{url} ignored the monitoring ping"));
    }
    Ok(())
}
