//! Tests when a node obtains a grant or a permit, and which signatures it can then release.

use futures_util::future::select_all;
use raft_store::replica::{CommitError, Grant, Permit, Released, Signed};
use rules::NodeId;
use tezos::{Level, LevelRound, OperationName, Round, SecretKey};

use super::*;
use crate::keys::memory::MemorySigner;
use crate::keys::{SignError, Signer as _};

fn deadline() -> Instant {
    world::deadline_in_secs(5)
}

/// Starts a cluster whose only key may also sign a `failing_noop`.
async fn start(count: u64, curve: Curve, signatures: SignatureMode) -> (World, SecretKey) {
    let world = World::start(count, &[]).await;
    let secret = SecretKey::generate(curve).unwrap();
    let mut enrollment = world::enrollment(secret.public_key(), signatures);
    enrollment.policy.operations = [OperationName::FailingNoop].into();
    world
        .command(OperatorCommand::Enroll(Box::new(enrollment)))
        .await;
    (world, secret)
}

/// Returns a `failing_noop` with one byte of content.
fn noop() -> Vec<u8> {
    let mut bytes = vec![0x03];
    bytes.extend([7; 32]);
    bytes.extend([17, 0, 0, 0, 1, b'!']);
    bytes
}

/// Evaluates the key's policy against the replica's state.
fn allow(replica: &Replica, key: &PublicKey, bytes: Vec<u8>) -> PolicyDecision {
    let request = policy::Request {
        key: key.hash(),
        message: SignableMessage::decode(key.curve(), bytes).unwrap(),
        authentication: None,
        version: None,
        authorized_only: false,
    };
    policy::allow(&replica.state(), &request)
}

fn allowed_consensus(replica: &Replica, key: &PublicKey, bytes: Vec<u8>) -> AllowedConsensus {
    let PolicyDecision::Consensus(allowed) = allow(replica, key, bytes) else {
        panic!("expected an allowed consensus message")
    };
    allowed
}

fn allowed_other(decision: PolicyDecision) -> AllowedNonConsensus {
    let PolicyDecision::NonConsensus(allowed) = decision else {
        panic!("expected an allowed operation or proof")
    };
    allowed
}

async fn advance(
    replica: &Replica,
    key: &PublicKey,
    bytes: Vec<u8>,
) -> Result<GrantDecision, CommitError> {
    let allowed = allowed_consensus(replica, key, bytes);
    replica.advance(allowed, deadline()).await
}

async fn grant(replica: &Replica, key: &PublicKey, bytes: Vec<u8>) -> Grant {
    match advance(replica, key, bytes).await {
        Ok(GrantDecision::Grant(grant)) => grant,
        other => panic!("{other:?}"),
    }
}

async fn permit(replica: &Replica, allowed: PolicyDecision) -> Permit {
    match replica.permit(allowed_other(allowed), deadline()).await {
        Ok(PermitDecision::Permit(permit)) => permit,
        other => panic!("{other:?}"),
    }
}

async fn release(replica: &Replica, signed: Signed) -> Released {
    match replica.release(signed, deadline()).await {
        Ok(ReleaseDecision::Released(released)) => released,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_owns_its_message_and_yields_one_signature() {
    let (world, secret) = start(1, Curve::Ed25519, SignatureMode::Deterministic).await;
    let replica = world.nodes[&NodeId(1)].path.replica();
    let key = secret.public_key();
    let message = attestation(10, 1);

    let grant = grant(replica, key, message.clone()).await;
    let entry = grant.entry();
    assert_eq!((grant.message(), grant.key()), (message.as_slice(), key));
    assert_eq!(grant.signature_mode(), SignatureMode::Deterministic);

    let signature = secret.sign(&message);
    let signed = grant.into_signed(signature.clone()).unwrap();
    let released = release(replica, signed).await;
    assert_eq!(
        (released.signature(), released.entry()),
        (&signature, entry)
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_granted_message_is_granted_again_r4() {
    let (world, secret) = start(3, Curve::Ed25519, SignatureMode::Deterministic).await;
    let leader = world.leader().await;
    let replica = world.nodes[&leader].path.replica();
    let key = secret.public_key();
    drop(grant(replica, key, attestation(10, 1)).await);

    let level_round = LevelRound::new(Level::new(10).unwrap(), Round::ZERO);
    match advance(replica, key, attestation(10, 2)).await {
        Ok(GrantDecision::Refused(refusal)) => {
            assert_eq!(refusal, Refusal::Conflict { level_round });
        }
        other => panic!("{other:?}"),
    }
    drop(grant(replica, key, attestation(10, 1)).await);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_signature_is_refused_r29() {
    let (world, secret) = start(1, Curve::Ed25519, SignatureMode::Deterministic).await;
    let replica = world.nodes[&NodeId(1)].path.replica();
    let key = secret.public_key();
    let message = attestation(10, 1);
    let other_key = SecretKey::generate(Curve::Ed25519).unwrap();

    for wrong in [other_key.sign(&message), secret.sign(&attestation(10, 2))] {
        let grant = grant(replica, key, message.clone()).await;
        assert_eq!(grant.into_signed(wrong).unwrap_err().key, key.hash());
    }
    assert_eq!(
        replica.lowest_outstanding_index(),
        None,
        "a failure uses up the grant"
    );
}

#[tokio::test(start_paused = true)]
async fn a_disabled_key_gets_no_grant_permit_or_record_r25() {
    let (world, secret) = start(3, Curve::Ed25519, SignatureMode::Recorded).await;
    let leader = world.leader().await;
    let replica = world.nodes[&leader].path.replica();
    let key = secret.public_key();

    let granted = grant(replica, key, attestation(10, 1)).await;
    let next = allowed_consensus(replica, key, attestation(11, 1));
    let operation = allowed_other(allow(replica, key, noop()));
    let disable = OperatorCommand::Disable {
        key: key.hash(),
        generation: 1,
    };
    world.command(disable).await;

    let signature = secret.sign(granted.message());
    let signed = granted.into_signed(signature).unwrap();
    let released = replica.release(signed, deadline()).await.unwrap();
    std::assert_matches!(released, ReleaseDecision::Refused(Refusal::Disabled));

    let granted = replica.advance(next, deadline()).await.unwrap();
    std::assert_matches!(granted, GrantDecision::Refused(Refusal::Disabled));

    let permitted = replica.permit(operation, deadline()).await.unwrap();
    std::assert_matches!(permitted, PermitDecision::Refused(Refusal::Disabled));
}

#[tokio::test(start_paused = true)]
async fn a_permit_needs_a_signature_by_the_enrolled_key() {
    let (world, secret) = start(1, Curve::Ed25519, SignatureMode::Recorded).await;
    let replica = world.nodes[&NodeId(1)].path.replica();
    let key = secret.public_key();

    let first = permit(replica, allow(replica, key, noop())).await;
    assert_eq!((first.message(), first.is_bls_proof()), (&*noop(), false));

    let signature = secret.sign(first.message());
    let released = first.into_released(signature.clone()).unwrap();
    assert_eq!(released.signature(), &signature);

    let second = permit(replica, allow(replica, key, noop())).await;
    let other_key = SecretKey::generate(Curve::Ed25519).unwrap();
    second.into_released(other_key.sign(&noop())).unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_signature_is_rejected_as_a_proof_of_possession() {
    let (world, secret) = start(1, Curve::Bls12_381, SignatureMode::Deterministic).await;
    let replica = world.nodes[&NodeId(1)].path.replica();
    let request = PossessionRequest {
        key: secret.public_key().hash(),
        bls_pk: None,
        requester: Requester::Operator,
        authorized_only: false,
    };
    let allow = || policy::allow_possession(&replica.state(), &request);
    let allowed = allow();

    let proof = permit(replica, allowed).await;
    assert!(proof.is_bls_proof());

    let signature = secret.prove_possession(proof.message()).unwrap();
    let released = proof.into_released(signature.clone()).unwrap();
    assert_eq!(released.signature(), &signature);

    let allowed = allow();
    let proof = permit(replica, allowed).await;
    let ordinary = secret.sign(proof.message());
    proof.into_released(ordinary).unwrap_err();
}

/// This lets an operator's command wait until every earlier request has finished.
#[tokio::test(start_paused = true)]
async fn a_grant_is_outstanding_until_its_signature_is_dropped() {
    let (world, secret) = start(1, Curve::Ed25519, SignatureMode::Recorded).await;
    let replica = world.nodes[&NodeId(1)].path.replica();
    let key = secret.public_key();
    assert_eq!(replica.lowest_outstanding_index(), None);

    let grant = grant(replica, key, attestation(10, 1)).await;
    let index = grant.entry().index;
    assert_eq!(replica.lowest_outstanding_index(), Some(index));

    let key = key.hash();
    for command in [
        OperatorCommand::Disable { key, generation: 1 },
        OperatorCommand::Enable { key, generation: 2 },
    ] {
        world.command(command).await;
    }

    let signature = secret.sign(grant.message());
    let signed = grant.into_signed(signature).unwrap();
    assert_eq!(
        replica.lowest_outstanding_index(),
        Some(index),
        "signed, not released"
    );

    let released = release(replica, signed).await;
    assert!(
        released.entry().index > index,
        "recorded after the commands"
    );
    assert_eq!(
        replica.lowest_outstanding_index(),
        Some(index),
        "released, not sent"
    );

    drop(released);
    assert_eq!(replica.lowest_outstanding_index(), None);
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_request_is_outstanding() {
    let (world, secret) = start(1, Curve::Ed25519, SignatureMode::Deterministic).await;
    let node = &world.nodes[&NodeId(1)];
    let replica = node.path.replica();
    let applied = replica.state().applied().unwrap().index;

    node.disk.hold_syncs(true);
    let pending = advance(replica, secret.public_key(), attestation(10, 1));
    let waiting = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(replica.lowest_outstanding_index(), Some(applied + 1));

        node.disk.hold_syncs(false);
    };
    let (decision, ()) = tokio::join!(pending, waiting);
    drop(decision.unwrap());
    assert_eq!(replica.lowest_outstanding_index(), None);
}

#[tokio::test(start_paused = true)]
async fn a_follower_names_the_leader_and_decides_nothing_r20() {
    let (world, secret) = start(3, Curve::Ed25519, SignatureMode::Deterministic).await;
    let leader = world.leader().await;

    for (_, node) in world.nodes.iter().filter(|(id, _)| **id != leader) {
        let pending = advance(node.path.replica(), secret.public_key(), attestation(10, 1));
        let leader = Some(leader);
        assert_eq!(
            pending.await.unwrap_err(),
            CommitError::NotLeader { leader }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_timeout_never_allows_two_conflicting_grants_r15() {
    let (world, secret) = start(3, Curve::Ed25519, SignatureMode::Deterministic).await;
    let leader = world.leader().await;
    let replica = world.nodes[&leader].path.replica();
    let key = secret.public_key();
    let followers: Vec<NodeId> = (1..=3).map(NodeId).filter(|node| *node != leader).collect();

    // The leader still holds its lease, so it appends the entry.
    for node in &followers {
        world.cut(*node);
    }
    let short_deadline = || Instant::now() + Duration::from_millis(300);
    let allowed = allowed_consensus(replica, key, attestation(10, 1));
    let error = replica
        .advance(allowed, short_deadline())
        .await
        .unwrap_err();
    assert_eq!(error, CommitError::TimedOut);
    assert_eq!(replica.lowest_outstanding_index(), None);

    let allowed = allowed_consensus(replica, key, attestation(10, 2));
    let error = replica
        .advance(allowed, short_deadline())
        .await
        .unwrap_err();
    assert!(!matches!(error, CommitError::Stopped { .. }), "{error:?}");

    for node in &followers {
        world.reconnect(*node);
    }

    // At most one of the two was committed, and only that one is ever granted.
    let mut granted = 0;
    for payload in [2, 1] {
        let leader = world.leader().await;
        let replica = world.nodes[&leader].path.replica();
        match advance(replica, key, attestation(10, payload)).await {
            Ok(GrantDecision::Grant(_)) => granted += 1,
            Ok(GrantDecision::Refused(Refusal::Conflict { .. })) => {}
            other => panic!("{other:?}"),
        }
    }

    assert_eq!(granted, 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_until_the_new_leader_can_commit() {
    let (world, secret) = start(3, Curve::Ed25519, SignatureMode::Deterministic).await;
    let old = world.leader().await;

    world.cut(old);
    // Each remaining node asks as soon as it becomes the leader.
    let pending = world
        .nodes
        .iter()
        .filter(|(id, _)| **id != old)
        .map(|(_, node)| {
            Box::pin(async {
                node.node.sees(|view| view.is_leader).await;
                advance(node.path.replica(), secret.public_key(), attestation(10, 1)).await
            })
        });
    let (decision, _, _) = select_all(pending).await;
    std::assert_matches!(decision, Ok(GrantDecision::Grant(_)));
}

#[tokio::test(start_paused = true)]
async fn a_key_in_memory_signs_only_if_both_copies_match_the_enrolled_key() {
    for curve in [Curve::Ed25519, Curve::P256] {
        let (world, secret) = start(1, curve, SignatureMode::Deterministic).await;
        let replica = world.nodes[&NodeId(1)].path.replica();
        let key = secret.public_key().clone();
        let message = attestation(10, 1);

        let signer = MemorySigner::new(secret).unwrap();
        let signed = signer
            .sign(grant(replica, &key, message.clone()).await)
            .await
            .unwrap();
        assert!(
            key.verify(&message, release(replica, signed).await.signature())
                .is_ok()
        );

        let corrupted = signer.with_copy(SecretKey::generate(curve).unwrap());
        let other_key = MemorySigner::new(SecretKey::generate(curve).unwrap()).unwrap();

        for signer in [corrupted, other_key] {
            let result = signer
                .sign(grant(replica, &key, message.clone()).await)
                .await;
            assert_eq!(result.unwrap_err(), SignError::wrong_signature());
        }

        assert_eq!(replica.lowest_outstanding_index(), None);
    }
}
