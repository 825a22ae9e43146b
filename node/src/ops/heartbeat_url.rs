//! Requests a URL once a minute while all is well. The service behind it tells the baker when that stops, so
//! it also reports a cluster that is off.

use std::sync::Arc;
use std::time::Duration;

use status::AlertState;
use tokio::time::{Instant, sleep};

use crate::config::HeartbeatUrl;
use crate::facts::{Observer, milliseconds};
use crate::http_client::{self, describe};

/// The time limit for a request.
const PATIENCE: Duration = Duration::from_secs(10);

/// Sends the heartbeats while this node leads. Runs until it is aborted.
pub(crate) async fn send(url: HeartbeatUrl, observer: Arc<Observer>) {
    let (times, mut phone) = (&observer.config.times, AlertState::default());
    let mut sent: Option<Instant> = None;
    let mut was_well = true;
    loop {
        sleep(times.witness_interval).await;
        let silence =
            phone.pause_reason(&observer.status(), milliseconds(observer.metrics.uptime()));
        if !observer.cluster.view().borrow().is_leader {
            observer.faults.set_source("heartbeat_url", None);
            continue;
        }
        match (std::mem::replace(&mut was_well, silence.is_none()), silence) {
            (true, Some(problem)) => tracing::warn!("heartbeats stop: {problem}"),
            (false, None) => tracing::info!("the heartbeats continue"),
            (true, None) | (false, Some(_)) => {}
        }
        if was_well && sent.is_none_or(|at| at.elapsed() >= times.minute()) {
            sent = Some(Instant::now());
            observer
                .faults
                .set_source("heartbeat_url", request(&url).await.err());
        }
    }
}

/// Sends one heartbeat.
pub async fn request(url: &HeartbeatUrl) -> Result<(), String> {
    url.check()?;
    let failed = |error: reqwest::Error| {
        format!("{url} does not answer: {}", describe(&error.without_url()))
    };
    let http = http_client::for_url(url.secret().as_str(), PATIENCE).map_err(failed)?;
    let mut answer = http
        .get(url.secret().clone())
        .send()
        .await
        .map_err(failed)?;
    if !answer.status().is_success() {
        return Err(format!("{url} answers {}", answer.status()));
    }
    // Healthchecks.io says with 200 that it has thrown a heartbeat away.
    match answer
        .chunk()
        .await
        .map_err(failed)?
        .as_deref()
        .and_then(|body| body.strip_prefix(b"OK ("))
    {
        Some(why) if why.starts_with(b"not found") => Err(format!(
            "{url} answers \"OK (not found)\", so it has no check with this URL"
        )),
        Some(_) => Err(format!("{url} answers that it has ignored the heartbeat")),
        None => Ok(()),
    }
}
