//! Tests the sign path in a simulated cluster with virtual time.

pub(crate) mod signer;
pub(crate) mod world;

mod access;
mod faults;
mod grant;
mod log;
mod metrics;
mod overload;
mod record;
mod threshold;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rules::NodeId;
use rules::command::{OperatorCommand, Refusal};
use rules::policy::{PossessionRequest, Requester};
use rules::state::SignatureMode;
use tezos::{Curve, Kind, PublicKey, Signature};
use tokio::time::Instant;

use super::*;
use crate::cluster::{ForwardContext, KeyHolder as _};
use crate::request::SignRequest;
use crate::request::reply::Failed;
use signer::TestSigner;
use world::World;

/// Returns an attestation or preattestation for Mainnet. Two messages that differ only in `payload`
/// conflict.
pub(crate) fn vote(kind: Kind, level: u32, round: u32, payload: u8) -> Vec<u8> {
    let (magic, tag) = match kind {
        Kind::Preattestation => (0x12, 20),
        Kind::Attestation => (0x13, 21),
        Kind::Block => panic!("a block is not a vote"),
    };

    let mut bytes = vec![magic, 0x7a, 0x06, 0xa7, 0x70];
    bytes.extend([7; 32]); // branch
    bytes.extend([tag, 0, 5]); // operation tag and slot
    bytes.extend(level.to_be_bytes());
    bytes.extend(round.to_be_bytes());
    bytes.extend([payload; 32]);
    bytes
}

pub(crate) fn attestation(level: u32, payload: u8) -> Vec<u8> {
    vote(Kind::Attestation, level, 0, payload)
}

pub(crate) fn sign_request(key: &PublicKey, bytes: Vec<u8>) -> SignerRequest {
    SignerRequest::Sign(SignRequest {
        key: key.hash(),
        bytes,
        authentication: None,
        version: Some(3),
        authorized_only: false,
    })
}

#[track_caller]
fn assert_signed(reply: &Reply) {
    std::assert_matches!(reply, Reply::Signed { .. });
}

pub(crate) fn signature(reply: &Reply) -> Signature {
    let Reply::Signed { signature, .. } = reply else {
        panic!("no signature: {reply:?}")
    };
    signature.clone()
}

pub(crate) fn refusal(reply: &Reply) -> Refusal {
    let Reply::Refused(refused) = reply else {
        panic!("not refused: {reply:?}")
    };
    refused.refusal.clone()
}

async fn start_cluster(count: u64, curve: Curve) -> (World, TestSigner) {
    let signer = TestSigner::deterministic(curve);
    let world = World::start(count, &[signer.shared()]).await;
    world.enroll(&signer.key(), SignatureMode::Auto).await;
    (world, signer)
}

#[tokio::test(start_paused = true)]
async fn every_node_returns_the_same_signature_p3() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let message = attestation(10, 1);
    let mut signatures = Vec::new();

    for node in [1, 2, 3, 1].map(NodeId) {
        let reply = world
            .send(node, sign_request(&signer.key(), message.clone()))
            .await;
        signatures.push(signature(&reply));
    }

    signer.key().verify(&message, &signatures[0]).unwrap();
    assert!(signatures.iter().all(|other| *other == signatures[0]));
    assert_eq!(
        world.forwarded(),
        2 + usize::from(world.leader().await != NodeId(1)),
        "one hop each"
    );
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_refusal_stays_a_refusal_r21() {
    let (world, signer) = start_cluster(3, Curve::P256).await;
    let follower = world.follower().await;
    assert_signed(&world.sign(follower, &signer, attestation(10, 1)).await);

    let conflict = world.sign(follower, &signer, attestation(10, 2)).await;
    std::assert_matches!(refusal(&conflict), Refusal::Conflict { .. });

    let below = world.sign(follower, &signer, attestation(9, 1)).await;
    std::assert_matches!(refusal(&below), Refusal::BelowWatermark { .. });
    assert_eq!(signer.signed(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_of_many_conflicting_messages_is_signed_r3() {
    let (world, signer) = start_cluster(3, Curve::Secp256k1).await;
    for level in 10..20 {
        let pending = (0..30_u8).map(|n| {
            let request = sign_request(&signer.key(), attestation(level, n));
            world.send(NodeId(u64::from(n % 3) + 1), request)
        });
        let replies = join_all(pending).await;
        let (signed, refused): (Vec<_>, Vec<_>) = replies
            .iter()
            .partition(|reply| matches!(reply, Reply::Signed { .. }));
        assert_eq!(signed.len(), 1, "level {level}");

        for reply in refused {
            std::assert_matches!(refusal(reply), Refusal::Conflict { .. }, "{reply:?}");
        }
    }

    assert_eq!(signer.signed(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_request_completes_after_the_baker_disconnects_r23() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let leader = world.leader().await;
    let follower = world.follower().await;

    for (level, node) in [(10, leader), (11, follower)] {
        signer.hang().await;
        let pending = world.sign(node, &signer, attestation(level, 1));
        tokio::time::timeout(Duration::from_millis(500), pending)
            .await
            .unwrap_err();
        let path = &world.nodes[&leader].path;
        assert_eq!(
            *path.admission().in_progress().borrow(),
            1,
            "the request must still be in progress"
        );

        let before = signer.signed();
        signer.resume();
        path.admission()
            .in_progress()
            .wait_for(|count| *count == 0)
            .await
            .unwrap();
        assert_eq!(
            signer.signed(),
            before + 1,
            "the grant must be signed even though nobody is waiting"
        );

        let conflict = world.sign(node, &signer, attestation(level, 2)).await;
        std::assert_matches!(refusal(&conflict), Refusal::Conflict { .. });
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_key_does_not_block_other_keys_r43() {
    let hung = TestSigner::deterministic(Curve::Ed25519);
    let healthy = TestSigner::deterministic(Curve::P256);
    let limits = Limits {
        in_flight_max: 6,
        in_flight_per_key_max: 4,
        ..Limits::default()
    };
    let signers = vec![hung.shared(), healthy.shared()];
    let world = World::start_with(1, &limits, |_node| signers.clone()).await;
    world.enroll(&hung.key(), SignatureMode::Auto).await;
    world.enroll(&healthy.key(), SignatureMode::Auto).await;

    hung.hang().await;

    let flood = (0..20).map(|_| world.sign(NodeId(1), &hung, attestation(10, 1)));
    let replies = join_all(flood).await;
    let count = |reason| {
        replies
            .iter()
            .filter(|reply| reply.reason().map(Reason::name) == Some(reason))
            .count()
    };
    assert_eq!(count("overloaded"), 16);
    assert_eq!(count("timeout"), 4);

    let reply = world.sign(NodeId(1), &healthy, attestation(10, 1)).await;
    assert_signed(&reply);

    hung.resume();
    world.nodes[&NodeId(1)]
        .path
        .admission()
        .in_progress()
        .wait_for(|count| *count == 0)
        .await
        .unwrap();
    assert_signed(&world.sign(NodeId(1), &hung, attestation(10, 1)).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_the_key_raises_no_watermark() {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let world = World::start_with(1, &Limits::default(), |_node| Vec::new()).await;
    world.enroll(&signer.key(), SignatureMode::Auto).await;

    let reply = world.sign(NodeId(1), &signer, attestation(10, 1)).await;
    std::assert_matches!(reply, Reply::Failed(Failed::CannotSign { .. }));

    let state = world.nodes[&NodeId(1)].path.replica().state();
    assert!(state.keys[&signer.key().hash()].watermarks.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_randomized_signer_cannot_serve_a_deterministic_key() {
    let hsm = TestSigner::random();
    let world = World::start(1, &[hsm.shared()]).await;
    world.enroll(&hsm.key(), SignatureMode::Deterministic).await;

    let reply = world.sign(NodeId(1), &hsm, attestation(10, 1)).await;
    std::assert_matches!(reply, Reply::Failed(Failed::CannotSign { .. }));
    assert_eq!(hsm.signed(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_request_times_out_at_its_deadline() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let leader = world.leader().await;

    signer.hang().await;
    let started = Instant::now();
    let forwarded = ForwardContext {
        from: NodeId(9),
        remaining: Duration::from_millis(300),
    };
    let path = Arc::clone(&world.nodes[&leader].path);
    let reply = path
        .sign(
            sign_request(&signer.key(), attestation(10, 1)),
            Some(forwarded),
        )
        .await;
    assert_eq!(reply, Reply::Failed(Failed::TimedOut));
    assert!(
        started.elapsed() < Duration::from_millis(400),
        "{:?}",
        started.elapsed()
    );

    signer.resume();
}
