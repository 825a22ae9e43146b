//! HSM failures in a three-node cluster. Either the affected node reconnects to its token, or
//! another node takes over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::{Curve, PublicKey};
use tokio::task::JoinSet;

use crate::support::raw;
use crate::support::shimmed::{CURVES, Shimmed};
use crate::support::world::{
    Outcome, PATIENCE, World, attestation, post, rounds, try_sign, wait_for_signatures,
};

/// A generous margin over the request deadline of two seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Another node becomes leader. When the token returns, it is used again without a restart.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn no_request_is_lost_when_the_leaders_token_disappears_r30() {
    let shimmed = Shimmed::everywhere(&CURVES).await;
    let world = &shimmed.world;
    let keys: Vec<PublicKey> = CURVES.iter().map(|curve| world.key(*curve)).collect();
    let leader = world.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };

    let stop = Arc::new(AtomicBool::new(false));
    let signed = Arc::new(AtomicUsize::new(0));
    let mut bakers = JoinSet::new();
    for key in keys.clone() {
        let client = world.client(&[follower]);
        let checker = Arc::clone(&world.checker);
        let stop = Arc::clone(&stop);
        let signed = Arc::clone(&signed);
        bakers.spawn(async move {
            for level_round in rounds(1) {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let message = attestation(&key, level_round, 0);
                try_sign(&client, &checker, &key, &message)
                    .await
                    .signature();
                signed.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    wait_for_signatures(&signed, 20).await;

    world.set_token_unplugged(leader, true);
    let leader_changed = || async {
        if world.leader().await == leader {
            return Err("the node without a token is still the leader".to_owned());
        }
        Ok(())
    };
    wait_for("another leader", PATIENCE, leader_changed)
        .await
        .unwrap();
    wait_for_signatures(&signed, 20).await;
    stop.store(true, Ordering::Relaxed);
    bakers.join_all().await;

    world.set_token_unplugged(leader, false);
    world.wait_until_can_sign(leader, &keys).await;
}

/// The next leader answers the request before its deadline.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_request_is_signed_while_the_leaders_token_hangs_r30() {
    let mut shimmed = Shimmed::everywhere(&[Curve::P256]).await;
    let key = shimmed.world.key(Curve::P256);
    let hang = FaultRule::new("C_Sign", FaultAction::DelayMs(60_000));
    let pick_follower = |leader| if leader == 1 { 2 } else { 1 };

    let attempt = shimmed
        .sign_with_fault("hang", &hang, &key, pick_follower)
        .await;
    attempt.outcome.signature();
    println!(
        "answered after {:?} while the leader's token hung",
        attempt.took
    );

    let leader = attempt.leader;
    let faults = shimmed.faults(leader);
    // The restarted module process hangs too, because it tests each key by signing a challenge.
    assert_ne!(shimmed.world.leader().await, leader);

    faults.remove("hang");
    shimmed.world.wait_until_can_sign(leader, &[key]).await;
    shimmed.check_rules();
}

/// The same leader answers the request after a crash, a lost session, a failed device, and an error
/// after the signature was made.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn one_module_failure_only_delays_a_request_r28() {
    let mut shimmed = Shimmed::everywhere(&CURVES).await;
    let failures = [
        ("crash", FaultAction::Crash),
        (
            "session",
            FaultAction::Return("CKR_SESSION_HANDLE_INVALID".into()),
        ),
        (
            "login",
            FaultAction::Return("CKR_USER_NOT_LOGGED_IN".into()),
        ),
        ("device", FaultAction::Return("CKR_DEVICE_ERROR".into())),
        ("removed", FaultAction::Return("CKR_DEVICE_REMOVED".into())),
        ("general", FaultAction::Return("CKR_GENERAL_ERROR".into())),
        (
            "ambiguous",
            FaultAction::ReturnAfter("CKR_DEVICE_ERROR".into()),
        ),
    ];

    for (name, action) in failures {
        for curve in CURVES {
            let key = shimmed.world.key(curve);
            let rule = FaultRule::new("C_Sign", action.clone()).times(1);
            let attempt = shimmed
                .sign_with_fault(name, &rule, &key, |leader| leader)
                .await;
            attempt.outcome.signature();

            for id in 1..=3 {
                shimmed
                    .world
                    .sign_with_retry(&[id], &key, &attempt.message)
                    .await
                    .signature();
            }
        }
    }

    shimmed.check_rules();
}

/// The retry is signed by the next leader, or by the same token once it has passed a challenge.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_invalid_signature_is_never_released_r29() {
    let mut shimmed = Shimmed::everywhere(&CURVES).await;
    for curve in CURVES {
        let key = shimmed.world.key(curve);
        // The client and the checker verify all signatures.
        let wrong = FaultRule::new("C_Sign", FaultAction::WrongSignature).times(1);
        let attempt = shimmed
            .sign_with_fault("wrong", &wrong, &key, |leader| leader)
            .await;

        let message = attempt.message;
        let signed = wait_for("the signature", PATIENCE, || async {
            match shimmed.world.try_sign(&[1, 2, 3], &key, &message).await {
                Outcome::Signed(_) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        signed.await.unwrap();
    }

    shimmed.check_rules();
}

/// The node tries a wrong PIN only once, even across restarts, so that it can't lock the token.
/// Once the PIN is corrected, the node signs again without a restart.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_node_with_a_rejected_pin_stays_in_the_cluster_r28() {
    let mut shimmed = Shimmed::everywhere(&[Curve::P256]).await;
    let key = shimmed.world.key(Curve::P256);
    let faults = shimmed.faults(3);
    let pin_file = shimmed.world.dir().join("node3").join("pin");
    let correct_pin = std::fs::read_to_string(&pin_file).unwrap();
    shimmed.world.kill(3);
    std::fs::write(&pin_file, "not-the-pin").unwrap();

    let logins_before = faults.calls("C_Login");
    for start in 0..3 {
        shimmed.world.start(3);
        wait_for_pin_error(&shimmed.world, start).await;

        // It still votes, stores entries and forwards requests.
        let level_round = shimmed.world.next_level_round();
        let message = attestation(&key, level_round, 0);
        shimmed
            .world
            .sign_with_retry(&[3], &key, &message)
            .await
            .signature();
        if start < 2 {
            shimmed.world.kill(3);
        }
    }
    assert_eq!(
        faults.calls("C_Login"),
        logins_before + 1,
        "three starts must cause only one login attempt"
    );

    std::fs::write(&pin_file, correct_pin).unwrap();
    shimmed.world.wait_until_can_sign(3, &[key]).await;
    assert_eq!(faults.calls("C_Login"), logins_before + 2);
    shimmed.check_rules();
}

/// Waits until node 3 has logged the rejected PIN for start number `start`, counting from zero.
async fn wait_for_pin_error(world: &World, start: usize) {
    let log = world.dir().join("node3").join("node.log");
    wait_for("the error in the log", PATIENCE, || async {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        let count = text
            .lines()
            .filter(|line| line.contains("cannot sign") && !line.contains("quorate::problem"))
            .count();
        if count > start {
            Ok(())
        } else {
            Err(format!("logged {count} times"))
        }
    })
    .await
    .unwrap();
}

/// A network HSM can come up after the node. The node keeps reconnecting, but logs in only once.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_node_waits_for_a_token_that_starts_late_r28() {
    let mut shimmed = Shimmed::everywhere(&[Curve::P256]).await;
    let key = shimmed.world.key(Curve::P256);
    shimmed.world.kill(3);
    shimmed.world.set_token_unplugged(3, true);

    let faults = shimmed.faults(3);
    let logins_before = faults.calls("C_Login");
    let connects_before = faults.calls("C_Initialize");

    shimmed.world.start(3);
    shimmed.world.ready().await;
    wait_for("several tries", PATIENCE, || async {
        match faults.calls("C_Initialize") - connects_before {
            count @ 0..3 => Err(format!("{count} tries")),
            _ => Ok(()),
        }
    })
    .await
    .unwrap();
    assert_eq!(
        faults.calls("C_Login"),
        logins_before,
        "the node logged in without a token"
    );

    shimmed.world.set_token_unplugged(3, false);
    shimmed.world.wait_until_can_sign(3, &[key]).await;
    assert_eq!(faults.calls("C_Login"), logins_before + 1);
}

/// This happens when all nodes share an HSM. The status must be 502, the only one that Octez
/// retries.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_restart_of_all_tokens_loses_no_request_r30() {
    let mut shimmed = Shimmed::everywhere(&[Curve::P256]).await;
    let key = shimmed.world.key(Curve::P256);
    let level_round = shimmed.world.next_level_round();
    let world = &shimmed.world;

    for id in 1..=3 {
        world.set_token_unplugged(id, true);
    }
    wait_for("the loss of all tokens", PATIENCE, || async {
        let status = world.cluster.status(1).await;
        let nodes = status.map_err(|error| error.to_string())?.facts.nodes;
        let signers = nodes
            .iter()
            .filter(|node| node.can_sign.get(&key.hash()) == Some(&true));
        match signers.count() {
            0 => Ok(()),
            count => Err(format!("{count} nodes can sign")),
        }
    })
    .await
    .unwrap();

    let message = attestation(&key, level_round, 0);
    let response = raw::exchange(world.port(1), &post(&key, &message)).await;
    assert_eq!(response.status, 502, "{response:?}");

    for id in 1..=3 {
        world.set_token_unplugged(id, false);
    }
    for id in 1..=3 {
        let keys = std::slice::from_ref(&key);
        world.wait_until_can_sign(id, keys).await;
    }
    world
        .sign_with_retry(&[1], &key, &message)
        .await
        .signature();
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_request_fails_with_a_reason_if_no_token_is_left() {
    let mut shimmed = Shimmed::everywhere(&[Curve::P256]).await;
    let key = shimmed.world.key(Curve::P256);
    for id in 1..=3 {
        shimmed.world.set_token_unplugged(id, true);
    }

    let level_round = shimmed.world.next_level_round();
    let message = attestation(&key, level_round, 0);
    let reason = wait_for("the failure", PATIENCE, || async {
        let started = Instant::now();
        let outcome = shimmed.world.try_sign(&[1], &key, &message).await;
        assert!(started.elapsed() < RESPONSE_TIMEOUT, "{outcome:?}");

        match outcome {
            // The error is less specific while the node is still trying to open the token.
            Outcome::Refused(500, reason)
                if reason.contains("was not found") || reason.contains("CKR_") =>
            {
                Ok(reason)
            }
            other => Err(format!("{other:?}")),
        }
    });
    let reason = reason.await.unwrap();
    assert!(reason.contains("quorate key check"), "{reason}");

    for id in 1..=3 {
        shimmed.world.set_token_unplugged(id, false);
    }
    for id in 1..=3 {
        let keys = std::slice::from_ref(&key);
        shimmed.world.wait_until_can_sign(id, keys).await;
    }
    shimmed
        .world
        .sign_with_retry(&[1], &key, &message)
        .await
        .signature();
}
