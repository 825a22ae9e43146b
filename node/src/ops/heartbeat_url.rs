//! Requests a URL once a minute while all is well. The service behind it tells the baker when that stops, so
//! it also reports a cluster that is off.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::admin::{Admin, half_dead, status};
use crate::config::{HeartbeatUrl, MINUTE};
use crate::http_client::{self, describe};

/// The time limit for a request.
const PATIENCE: Duration = Duration::from_secs(10);

/// Sends the heartbeats while this node leads. Runs until it is aborted.
pub(crate) async fn send(url: HeartbeatUrl, admin: Arc<Admin>) {
    let interval = admin.times.witness_interval;
    let mut sent: Option<Instant> = None;
    let mut was_well = true;
    loop {
        sleep(interval).await;
        if !admin.cluster.view().borrow().is_leader {
            admin.problems.set_source("heartbeat_url", None);
            continue;
        }
        let stuck = half_dead::stuck(&admin.cluster.view().borrow()).next();
        let problem = status(&admin).not_baking.or(stuck);
        match (std::mem::replace(&mut was_well, problem.is_none()), problem) {
            (true, Some(problem)) => tracing::warn!("heartbeats stop: {problem}"),
            (false, None) => tracing::info!("all is well, so the heartbeats continue"),
            (true, None) | (false, Some(_)) => {}
        }
        if was_well && sent.is_none_or(|at| at.elapsed() >= interval.saturating_mul(MINUTE)) {
            sent = Some(Instant::now());
            let error = request(&url).await.err();
            let error = error.map(|error| format!("{url} {error}"));
            admin.problems.set_source("heartbeat_url", error);
        }
    }
}

async fn request(url: &HeartbeatUrl) -> Result<(), String> {
    let failed = |error: reqwest::Error| format!("does not answer: {}", describe(&error.without_url()));
    let http = http_client::for_url(url.secret().as_str(), PATIENCE).map_err(failed)?;
    let answer = http.get(url.secret().clone()).send().await;
    match answer.map_err(failed)?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("answers {status}")),
    }
}
