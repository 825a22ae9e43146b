//! What an Octez baker asks of its signer at each level. The simulator, the soak test and the
//! benchmark all judge availability by this description.
//!
//! The baker requests its votes back to back. Before every signature, it fetches the authorized
//! keys, and it then sends an authenticated request. Each of those opens a new connection, so the
//! three signatures of a tz4 baker cost twelve round trips to a node, in addition to their commits.

use std::time::Duration;

use serde::Serialize;
use tezos::Kind;
use tokio::time::{Instant, sleep};

/// The time between levels.
pub(crate) const LEVEL_TIME: Duration = Duration::from_secs(6);

/// The next proposer collects the attestations about this long after a level begins.
pub(crate) const COLLECTION_TIME: Duration = Duration::from_secs(5);
/// What remains of that for the signer, if the block and the votes need a second to travel.
pub(crate) const LAN_BUDGET: Duration = Duration::from_secs(4);

/// Octez never gives up on a request. A benchmark waits this long, to show how late a level was.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

/// Octez retries only after this status, and waits one step longer each time.
pub(crate) const BAD_GATEWAY: u16 = 502;
const RETRIES: u32 = 9;
const RETRY_STEP: Duration = Duration::from_millis(100);

/// One signature that a baker needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Step {
    Block,
    Preattestation,
    Attestation,
    /// The same attestation, signed by a tz4 baker's companion key.
    Companion,
}

impl Step {
    /// What a tz4 baker needs at a level where it doesn't propose the block.
    pub(crate) const VOTES: [Self; 3] = [Self::Preattestation, Self::Attestation, Self::Companion];

    pub(crate) const fn kind(self) -> Kind {
        match self {
            Self::Block => Kind::Block,
            Self::Preattestation => Kind::Preattestation,
            Self::Attestation | Self::Companion => Kind::Attestation,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    AuthorizedKeys,
    Sign(Step),
}

pub(crate) struct Response {
    /// The HTTP status, or 0 if there was no response in time.
    pub(crate) status: u16,
    pub(crate) text: String,
}

/// The load balancer, as one baker sees it during one level.
pub(crate) trait Signer {
    /// Sends one request on a new connection, and gives up at `deadline`.
    async fn send(&self, request: Request, deadline: Instant) -> Response;
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct LevelResult {
    /// How long the baker spent waiting for the signer.
    pub(crate) waited: Duration,
    /// Why a signature is missing, if one is.
    pub(crate) error: Option<String>,
    /// How many of the steps succeeded.
    pub(crate) signed: usize,
}

impl LevelResult {
    pub(crate) fn is_lost(&self, budget: Duration) -> bool {
        self.error.is_some() || self.waited > budget
    }
}

/// Returns how long a benchmark's level can wait before it counts as lost. Distant nodes can use
/// up the LAN's budget on round trips alone, so their levels have until the collection.
pub(crate) const fn budget(round_trip_ms: u64) -> Duration {
    if round_trip_ms == 0 {
        LAN_BUDGET
    } else {
        COLLECTION_TIME
    }
}

/// Requests a level's signatures one after another.
pub(crate) async fn bake_level(
    signer: &impl Signer,
    steps: &[Step],
    deadline: Instant,
) -> LevelResult {
    let mut result = LevelResult::default();
    for &step in steps {
        let began = Instant::now();
        let Response { status, text } = sign(signer, step, deadline).await;
        result.waited = result.waited.saturating_add(began.elapsed());
        if status != 200 {
            result.error = Some(format!("{step:?}: status {status}: {}", text.trim()));
            break;
        }

        result.signed = result.signed.saturating_add(1);
    }
    result
}

pub(crate) async fn sign(signer: &impl Signer, step: Step, deadline: Instant) -> Response {
    let response = send_with_retries(signer, Request::AuthorizedKeys, deadline).await;
    if response.status != 200 {
        return response;
    }
    send_with_retries(signer, Request::Sign(step), deadline).await
}

async fn send_with_retries(signer: &impl Signer, request: Request, deadline: Instant) -> Response {
    let mut response = signer.send(request, deadline).await;
    for retry in 0..RETRIES {
        let pause = RETRY_STEP.saturating_mul(retry);
        if response.status != BAD_GATEWAY || after(pause) >= deadline {
            break;
        }
        sleep(pause).await;
        response = signer.send(request, deadline).await;
    }
    response
}

pub(crate) fn after(time: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(time).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    struct FixedStatus {
        status: u16,
        requests: Cell<u32>,
    }

    impl Signer for FixedStatus {
        async fn send(&self, _request: Request, _deadline: Instant) -> Response {
            self.requests.set(self.requests.get().saturating_add(1));
            Response {
                status: self.status,
                text: String::new(),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn votes_are_requested_back_to_back() {
        let signer = FixedStatus {
            status: 200,
            requests: Cell::new(0),
        };
        let began = Instant::now();
        let result = bake_level(&signer, &Step::VOTES, after(LAN_BUDGET)).await;
        assert_eq!((result.signed, began.elapsed()), (3, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn only_status_502_is_retried_and_only_until_the_deadline() {
        for (status, limit_ms, expected) in [
            (200, 6_000, 6),
            (502, 6_000, 10),
            (502, 250, 3),
            (503, 6_000, 1),
            (0, 6_000, 1),
        ] {
            let signer = FixedStatus {
                status,
                requests: Cell::new(0),
            };
            bake_level(
                &signer,
                &Step::VOTES,
                after(Duration::from_millis(limit_ms)),
            )
            .await;
            assert_eq!(signer.requests.get(), expected, "status {status}");
        }
    }
}
