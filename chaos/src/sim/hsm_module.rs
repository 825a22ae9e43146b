//! Models how a node supervises its PKCS#11 module (`hsm/src/parent/supervisor.rs`).
//!
//! If a signature or a health check exceeds `sign_timeout`, the keys are unavailable until the
//! token has been reopened and has passed a health check.

use std::time::Duration;

use node::config::Times;
use node::keys::SignError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PROCESS_START: Duration = Duration::from_millis(50);
/// Opening a session, logging in and listing the keys.
const CALLS_TO_OPEN: u32 = 3;

/// The connection from one machine to its HSM.
#[derive(Debug)]
pub(super) struct HsmModule {
    /// The added latency of each call, or `None` if the HSM is dead.
    pub(super) latency: watch::Sender<Option<Duration>>,
    pub(super) is_open: watch::Sender<bool>,
}

impl HsmModule {
    pub(super) fn new() -> Self {
        Self {
            latency: watch::Sender::new(Some(Duration::ZERO)),
            is_open: watch::Sender::new(true),
        }
    }

    /// Runs a request, and closes the token if it times out.
    pub(super) async fn call<T>(
        &self,
        request: impl Future<Output = Result<T, SignError>>,
    ) -> Result<T, SignError> {
        if *self.is_open.borrow() {
            let delayed = async {
                self.round_trip().await;
                request.await
            };
            if let Ok(result) = timeout(Times::default().sign_timeout, delayed).await {
                return result;
            }
            self.is_open.send_replace(false);
        }
        Err(SignError {
            message: "the module did not respond".to_owned(),
            restarting: true,
        })
    }

    /// Checks the token and reopens it, until the process ends.
    pub(super) async fn supervise(&self) {
        let mut is_open = self.is_open.subscribe();
        loop {
            while timeout(CHECK_INTERVAL, is_open.wait_for(|is_open| !is_open))
                .await
                .is_err()
            {
                self.call(async { Ok(()) }).await.ok();
            }

            sleep(PROCESS_START).await;
            for _ in 0..CALLS_TO_OPEN {
                self.round_trip().await;
            }
            let check = timeout(Times::default().sign_timeout, self.round_trip()).await;
            self.is_open.send_replace(check.is_ok());
        }
    }

    async fn round_trip(&self) {
        let latency = self
            .latency
            .subscribe()
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|latency| *latency);
        sleep(latency.unwrap_or_default()).await;
    }
}
