//! Tests that proof of another signer stops a key, whatever the operator is doing at the time.

use std::sync::Arc;
use std::time::Duration;

use rules::NodeId;
use rules::command::Edit;
use rules::state::Chains;
use tezos::{Curve, Level, SecretKey};
use tokio::time::sleep;

use super::*;
use crate::cluster::tests::attestation;
use crate::cluster::tests::simulated::{bootstrapped, enroll};
use crate::cluster::tests::simulation::{Node, TIMEOUT};

/// Long enough for the monitor to confirm its state and commit a command.
const DELAY_MS_MAX: u64 = 20;

#[tokio::test(start_paused = true)]
async fn a_concurrent_command_cannot_cancel_a_stop_r49() {
    let nodes = bootstrapped(&Arc::default()).await;
    let view = nodes[&NodeId(1)].sees(|view| view.leader.is_some()).await;
    let leader = &nodes[&view.leader.unwrap()];

    let commands: [fn(PublicKeyHash) -> OperatorCommand; 3] = [
        |key| OperatorCommand::Edit {
            key,
            generation: 1,
            edit: Box::default(),
        },
        |key| OperatorCommand::Enable { key, generation: 1 },
        |key| OperatorCommand::Disable { key, generation: 1 },
    ];
    for command in commands {
        let mut has_raced = false;
        for delay in (0..DELAY_MS_MAX).map(Duration::from_millis) {
            has_raced |= Box::pin(race(leader, command, delay)).await;
        }
        assert!(has_raced, "the command never overtook the stop");
    }
}

/// Shows the monitor a proof for a new key, and proposes the operator's command after `delay`.
/// Returns whether that command came between the confirmed proof and the monitor's own command.
async fn race(
    leader: &Node,
    command: fn(PublicKeyHash) -> OperatorCommand,
    delay: Duration,
) -> bool {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let hash = secret.public_key().hash();
    enroll(leader, secret.public_key().clone()).await;

    let monitor = ChainMonitor::default();
    let times = Times::default();
    let find_proof = |key: &EnrolledKey| (key.generation == 1).then(|| signed_by(&secret));
    let stopping = monitor.disable_if_proven(hash, None, find_proof, &leader.cluster, &times);
    let operating = async {
        sleep(delay).await;
        leader.cluster.propose(command(hash), after(TIMEOUT)).await
    };
    let both = Box::pin(async { tokio::join!(stopping, operating) });
    let (confirmed, committed) = leader.process.run(both).await;
    if confirmed.is_none() {
        return false;
    }

    let state = leader.cluster.replica().unwrap().state();
    let key = &state.keys[&hash];
    assert!(!key.enabled, "{:?} after {delay:?}", command(hash));
    if matches!(command(hash), OperatorCommand::Disable { .. }) {
        assert_eq!(key.generation, 3, "a stop that holds must not be repeated");
    }

    monitor.records.expire_proofs(&state);
    let proof = monitor
        .records
        .all()
        .other_signer_proof(hash, key)
        .unwrap()
        .clone();
    assert_eq!(
        key.highest_watermark(proof.chain).unwrap().level,
        proof.level
    );
    matches!(committed.unwrap().outcome, ApplyOutcome::Applied { .. })
}

#[test]
fn only_a_signed_level_is_closed_r49() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let MempoolPreattestation { message, signature } = signed_by(&secret);
    let chains = Chains::Any {
        first_level: Level::ZERO,
    };
    let key = EnrolledKey::new(
        secret.public_key().clone(),
        Edit::default().into_new_policy(chains),
        0,
    );
    let mut proof = OtherSignerProof {
        chain: message.chain(),
        level: Level::MAX,
        round: Round::ZERO,
        bytes: hex::encode(message.bytes()),
        signature,
        at_s: 0,
        generation: 0,
        shown_by: None,
    };

    let Some(OperatorCommand::RaiseWatermark { level, .. }) = command_to_close(&key, &proof) else {
        panic!("the level stays open");
    };
    assert_eq!(level.get(), 7);

    proof.bytes = hex::encode(attestation(400_007, 1));
    assert_eq!(command_to_close(&key, &proof), None);
}

fn signed_by(secret: &SecretKey) -> MempoolPreattestation {
    let bytes = attestation(7, 1);
    let signature = secret.sign(&bytes);
    let Ok(SignableMessage::Consensus(message)) = SignableMessage::decode(Curve::Ed25519, bytes)
    else {
        panic!("not a consensus message")
    };
    MempoolPreattestation { message, signature }
}
