//! Well-behaved requests that test whether a cluster is signing.

use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use tezos::Kind;
use tokio::time::sleep;

use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, SigningResponse, send};
use super::world::World;

/// How soon after the last fault the cluster must sign a new level. This allows for an exchange of
/// status messages, two elections, and a request that waits for them.
pub(super) const SIGNING_DEADLINE: Duration = Duration::from_secs(10);

/// Requests an attestation from each machine in turn, and returns whether it was signed within
/// twice the [`SIGNING_DEADLINE`].
pub(super) async fn sign_level(world: &Arc<World>, machines: &[Machine], level: u32) -> bool {
    let end_us = world
        .history
        .at_us_after(SIGNING_DEADLINE.saturating_mul(2));
    while !machines.is_empty() && world.history.at_us() < end_us {
        for machine in machines {
            let is_signed = attest(world, *machine, level, SERVER_TIMEOUT).await;
            if is_signed {
                return true;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
    false
}

/// Tries each machine in turn until one signs or refuses, or the [`SIGNING_DEADLINE`] passes.
pub(super) async fn request_until_decided(
    world: &Arc<World>,
    machines: &[Machine],
    request: &SigningRequest,
) -> Option<SigningResponse> {
    let end_us = world.history.at_us_after(SIGNING_DEADLINE);
    let timing = RequestTiming {
        one_way: Duration::from_millis(1),
        client_timeout: SERVER_TIMEOUT,
    };

    for machine in machines.iter().cycle() {
        let answer = send(world, *machine, request, timing).await;
        if answer.is_decision() {
            return Some(answer);
        }
        if world.history.at_us() >= end_us {
            break;
        }
        sleep(Duration::from_millis(100)).await;
    }
    None
}

/// Requests an attestation with the first key once. Returns whether it was signed within `limit`.
pub(super) async fn attest(
    world: &Arc<World>,
    machine: Machine,
    level: u32,
    limit: Duration,
) -> bool {
    let (Some(key), Some(at)) = (world.plan.first_key(), level_round(level, 0)) else {
        return false;
    };

    // Redundant bakers are numbered from 1, and only they can authenticate requests for their key.
    let client = if world.plan.has_redundant_bakers(key) {
        1
    } else {
        0
    };
    let request = SigningRequest {
        client,
        key,
        bytes: consensus(key.curve(), Kind::Attestation, MAINNET, at, 0),
    };
    let timing = RequestTiming {
        one_way: Duration::from_millis(1),
        client_timeout: limit,
    };
    send(world, machine, &request, timing).await.status == 200
}
