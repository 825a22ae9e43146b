//! Leader crashes with keys in an HSM, which can sign the same message differently each time.
//!
//! The leader is killed at each stage of a request, and the baker retries. The baker must receive
//! a signature, and the cluster must never release a second one for the message (guarantee P2).

use rustix::process::Signal;
use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::{Kind, LevelRound, PublicKey};

use crate::support::raw;
use crate::support::shimmed::{CURVES, Shimmed};
use crate::support::world::{CHAIN, PATIENCE, World, attestation, post};

/// How far a request has progressed when the leader is killed.
#[derive(Clone, Copy, Debug)]
enum CrashPoint {
    /// The grant is committed, and the token has the request but has not signed.
    BeforeTheToken,
    /// The token has signed, but the node does not have the signature yet.
    AfterTheToken,
    /// The node has the signature, but there is no quorum to record it.
    BeforeRecord,
    /// The signature is recorded, but the baker has not read it.
    AfterRecord,
}

const CRASH_POINTS: [CrashPoint; 4] = [
    CrashPoint::BeforeTheToken,
    CrashPoint::AfterTheToken,
    CrashPoint::BeforeRecord,
    CrashPoint::AfterRecord,
];

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn one_signature_is_released_wherever_the_leader_dies_r31() {
    let mut shimmed = Shimmed::everywhere(&CURVES).await;
    crash_at_every_point(&mut shimmed).await;
}

/// Models a migration to HSMs: two nodes use tokens, while the third still uses key files.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn one_signature_is_released_with_tokens_and_key_files_r31() {
    let mut shimmed = Shimmed::with(&[1, 2], &CURVES, "recorded", "").await;
    crash_at_every_point(&mut shimmed).await;
}

/// The arguments that set a key to `deterministic` signatures.
fn set_deterministic_args(hash: &str) -> [&str; 6] {
    [
        "key",
        "edit",
        hash,
        "--signatures",
        "deterministic",
        "--yes",
    ]
}

/// A token would sign a retry differently, so a key that is in any node's token can't be
/// `deterministic`. It doesn't matter which node runs the command.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_key_in_a_token_cannot_be_set_to_deterministic_r31() {
    let shimmed = Shimmed::with(&[1], &CURVES, "recorded", "").await;
    let world = &shimmed.world;

    for curve in CURVES {
        let key = world.key(curve);
        let hash = key.hash().to_string();
        let public_key = key.to_string();
        let enroll = [
            "key",
            "enroll",
            &public_key,
            "--signatures",
            "deterministic",
            "--any-chain-from",
            "0",
            "--yes",
        ];

        let assert_is_refused = async |args: &[&str]| {
            for id in [1, 2] {
                let (succeeded, output) = world.run_command(id, args).await;
                assert!(!succeeded && output.contains("n1 has"), "{output}");
                assert!(output.contains("--signatures recorded"), "{output}");
            }
        };
        assert_is_refused(&set_deterministic_args(&hash)).await;

        // Only a disabled key can be enrolled with other settings.
        world.quorate(1, &["key", "disable", &hash, "--yes"]).await;
        assert_is_refused(&enroll).await;
    }
}

/// A node that ends up with such a key anyway reports the problem instead of signing, and leaves
/// leadership to the nodes with key files.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_token_does_not_sign_with_a_deterministic_key_r31() {
    let mut shimmed = Shimmed::with(&[1], &CURVES, "recorded", "").await;
    let world = &mut shimmed.world;
    let hashes: Vec<String> = CURVES
        .iter()
        .map(|curve| world.key(*curve).hash().to_string())
        .collect();

    // The edit is accepted while the token is missing, because no node knows which keys it holds.
    world.set_token_unplugged(1, true);
    let (succeeded, output) = world.run_command(1, &["key", "reload"]).await;
    assert!(
        !succeeded && output.contains("token with label"),
        "{output}"
    );
    for hash in &hashes {
        world.quorate(2, &set_deterministic_args(hash)).await;
    }

    world.set_token_unplugged(1, false);
    // `key reload` waits until the token is open.
    let (succeeded, output) = world.run_command(1, &["key", "reload"]).await;
    assert!(succeeded && output.contains("keys loaded: 3"), "{output}");

    for id in [1, 2] {
        let reason = format!("  n1: {} is set to `deterministic`", hashes[0]);
        let reports_reason = || async {
            let (succeeded, output) = world.run_command(id, &["key", "check"]).await;
            if !succeeded && output.contains(&reason) && output.contains("n2  can sign") {
                Ok(())
            } else {
                Err(output)
            }
        };
        wait_for(
            "node 1 to report why it cannot sign",
            PATIENCE,
            reports_reason,
        )
        .await
        .unwrap();
    }

    let leader_can_sign = || async {
        match world.leader().await {
            1 => Err("node 1 is the leader, but cannot sign".to_owned()),
            _ => Ok(()),
        }
    };
    wait_for("a leader that can sign", PATIENCE, leader_can_sign)
        .await
        .unwrap();

    for curve in CURVES {
        let key = world.key(curve);
        let message = attestation(&key, world.next_level_round(), 0);
        for id in 1..=3 {
            world
                .sign_with_retry(&[id], &key, &message)
                .await
                .signature();
        }
    }
}

async fn crash_at_every_point(shimmed: &mut Shimmed) {
    for curve in CURVES {
        for point in CRASH_POINTS {
            let leader = shimmed.world.leader().await;
            let key = shimmed.world.key(curve);
            let level_round = shimmed.world.next_level_round();
            let message = attestation(&key, level_round, 0);

            let sent = kill_leader_at(shimmed, point, leader, &key, level_round, &message).await;
            let world = &mut shimmed.world;

            // If the response arrived before the crash, its signature counts as released.
            if let Some(response) = sent
                .response()
                .await
                .filter(|response| response.status == 200)
            {
                let signature = tezos::Signature::parse(curve, &response.signature()).unwrap();
                world.checker.record(key.hash(), &message, &signature);
            }

            let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
            for other in &others {
                let retry = world.sign_with_retry(&[*other], &key, &message).await;
                retry.signature();
            }

            world.start(leader);
            world.ready().await;
            let retry = world.sign_with_retry(&[leader], &key, &message).await;
            retry.signature();
            println!("{curve}, the leader {leader} died at {point:?}");
        }
    }

    assert_eq!(
        shimmed.world.checker.signed_slots(),
        CURVES.len() * CRASH_POINTS.len()
    );
    shimmed.check_rules();
}

/// Sends a request to the leader and kills the leader at `point`. A node with key files signs too
/// quickly to be caught partway through, so it is killed immediately unless the point is
/// `AfterRecord`.
async fn kill_leader_at(
    shimmed: &mut Shimmed,
    point: CrashPoint,
    leader: u64,
    key: &PublicKey,
    level_round: LevelRound,
    message: &[u8],
) -> raw::PendingRequest {
    let faults = shimmed.faults(leader);
    let world = &mut shimmed.world;
    let has_token = std::fs::read_to_string(world.cluster.node(leader).unwrap().config())
        .unwrap()
        .contains("pkcs11");

    let before = faults.calls("C_Sign");
    let action = match point {
        CrashPoint::BeforeTheToken => Some(FaultAction::Hang),
        CrashPoint::AfterTheToken | CrashPoint::BeforeRecord => Some(FaultAction::DelayMs(300)),
        CrashPoint::AfterRecord => None,
    };
    if let Some(action) = action.clone() {
        faults.add("point", &FaultRule::new("C_Sign", action).times(1));
    }

    let sent = raw::send(world.port(leader), &post(key, message)).await;
    if has_token && action.is_some() {
        wait_for("the request to reach the token", PATIENCE, async || {
            faults.used("point") == 1
        })
        .await
        .unwrap();
    }

    let signed = async || faults.calls("C_Sign") > before;
    match point {
        CrashPoint::AfterTheToken if has_token => {
            signal(world, &[leader], Signal::STOP);
            wait_for("the token to have signed", PATIENCE, signed)
                .await
                .unwrap();
        }
        CrashPoint::BeforeRecord if has_token => {
            let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
            signal(world, &others, Signal::STOP);
            wait_for("the token to have signed", PATIENCE, signed)
                .await
                .unwrap();
            // Without a quorum the leader can't commit, so oversleeping is harmless.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            world.kill(leader);
            signal(world, &others, Signal::CONT);
        }
        CrashPoint::AfterRecord => wait_until_recorded(world, leader, key, level_round).await,
        CrashPoint::BeforeTheToken | CrashPoint::AfterTheToken | CrashPoint::BeforeRecord => {}
    }

    world.kill(leader);
    faults.remove("point");
    sent
}

fn signal(world: &mut World, nodes: &[u64], signal: Signal) {
    for id in nodes {
        world.cluster.node(*id).unwrap().signal(signal).unwrap();
    }
}

/// Waits until another node has recorded the signature.
async fn wait_until_recorded(world: &World, leader: u64, key: &PublicKey, level_round: LevelRound) {
    let other = if leader == 1 { 2 } else { 1 };
    let poll = || async {
        let reports = world
            .cluster
            .key_reports(other)
            .await
            .map_err(|error| error.to_string())?;
        let report = reports.into_iter().find(|report| report.public_key == *key);
        let watermarks = report
            .and_then(|report| report.enrolled)
            .map(|key| key.watermarks);

        let recorded = watermarks.iter().flatten().any(|watermark| {
            (watermark.chain, watermark.kind) == (CHAIN, Kind::Attestation)
                && LevelRound::new(watermark.level, watermark.round) == level_round
                && watermark.has_recorded_signature()
        });
        if recorded {
            Ok(())
        } else {
            Err(format!("{watermarks:?}"))
        }
    };
    wait_for("the record", PATIENCE, poll).await.unwrap();
}
