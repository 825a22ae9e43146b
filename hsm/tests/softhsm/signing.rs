//! All curves sign, and an invalid signature makes all keys sign a challenge again (R29).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::Curve;

use crate::token::{
    CURVES, SIGN_TIMEOUT, Token, WAIT_TIMEOUT, key, reload, sign_and_verify, wait_for_status,
    wait_until_ready, wait_until_signing,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn all_curves_sign_with_a_low_s() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    for (_, curve, _) in CURVES {
        let key = key(&module, curve);
        let public_key = module.status().borrow().keys[&key].clone();

        let digest = *tezos::Digest::of(b"the same message").as_bytes();
        let mut seen = BTreeSet::new();
        for _ in 0..200 {
            let signature = module.sign(key, digest).await.unwrap();
            // Only a low s is valid, and the token returns a high one about half of the time.
            public_key.verify(b"the same message", &signature).unwrap();
            assert_eq!(signature.as_raw().len(), 64);
            seen.insert(signature.as_raw().to_vec());
        }
        let different = if curve == Curve::Ed25519 { 1 } else { 200 };
        assert_eq!(seen.len(), different, "{curve}");
    }
    assert_eq!(token.process_count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn all_keys_sign_a_challenge_after_a_bad_signature_r29() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Secp256k1);
    let public_key = module.status().borrow().keys[&key].clone();
    let other = self::key(&module, Curve::P256);
    sign_and_verify(&module, other).await.unwrap();

    token.fail_once("C_Sign", FaultAction::WrongSignature);
    let digest = *tezos::Digest::of(b"message").as_bytes();
    let wrong = module.sign(key, digest).await.unwrap();
    assert!(public_key.verify(b"message", &wrong).is_err());

    let signatures = token.faults.calls("C_Sign");
    module.report_bad_signature(key);
    wait_for("a new process", WAIT_TIMEOUT, async || {
        token.process_count() == 2
    })
    .await
    .unwrap();
    wait_until_signing(&module, key).await;
    // Three challenges and one request.
    assert_eq!(token.faults.calls("C_Sign"), signatures + 4);

    // A signature of the previous process says nothing about the new one.
    module.report_bad_signature(other);
    sign_and_verify(&module, other).await.unwrap();
    assert_eq!(token.process_count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn keys_with_invalid_signatures_are_rejected_r29() {
    let token = Token::new();
    let module = token.ready_relaxed().await;

    token.faults.add(
        "wrong",
        &FaultRule::new("C_Sign", FaultAction::WrongSignature),
    );
    module.report_bad_signature(key(&module, Curve::P256));
    let status = wait_for_status(&module, "rejected keys", |status| {
        status.rejected.len() == 3
    })
    .await;
    assert!(status.keys.is_empty(), "{status:?}");

    token.faults.remove("wrong");
    reload(&module);
    wait_for_status(&module, "all keys", |status| status.keys.len() == 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn four_sessions_sign_64_simultaneous_requests() {
    let token = Token::new();
    let module = std::sync::Arc::new(token.ready_relaxed().await);
    let key = key(&module, Curve::P256);

    let before = token.faults.calls("C_OpenSession");
    let tasks: Vec<_> = (0..64)
        .map(|_| {
            let module = std::sync::Arc::clone(&module);
            tokio::spawn(async move { sign_and_verify(&module, key).await.unwrap() })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }

    assert_eq!(token.process_count(), 1);
    assert_eq!(
        token.faults.calls("C_OpenSession"),
        before,
        "no session beside the four"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_slow_module_is_not_replaced_r30() {
    let token = Token::new();
    let mut config = token.config();
    config.timeouts.sign = Duration::from_secs(3);
    let module = std::sync::Arc::new(token.start_with(config));
    wait_until_ready(&module).await;
    let key = key(&module, Curve::P256);

    // With four sessions and one second per signature, most of the 24 requests time out.
    token.faults.add(
        "slow",
        &FaultRule::new("C_Sign", FaultAction::DelayMs(1_000)),
    );
    let tasks: Vec<_> = (0..24)
        .map(|_| {
            let module = std::sync::Arc::clone(&module);
            tokio::spawn(async move { sign_and_verify(&module, key).await.is_ok() })
        })
        .collect();

    let mut count = 0;
    for task in tasks {
        count += usize::from(task.await.unwrap());
    }
    assert!(count >= 4, "{count} of 24");

    token.faults.remove("slow");
    wait_until_signing(&module, key).await;
    assert_eq!(
        token.process_count(),
        1,
        "the process was replaced under load"
    );
}

/// A node responds with 502 while its token may be restarting. A successful reconnect must not
/// extend that period, because a challenge has a longer timeout than a real request.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_token_that_opens_and_never_signs_is_not_restarting_r30() {
    let token = Token::new();
    let mut config = token.relaxed_config();
    config.timeouts.sign = SIGN_TIMEOUT;
    config.keys.truncate(1);
    let module = token.start_with(config);
    wait_until_ready(&module).await;
    let key = key(&module, Curve::P256);
    wait_until_signing(&module, key).await;

    let late = FaultAction::DelayMs(1_000);
    token.faults.add("late", &FaultRule::new("C_Sign", late));
    sign_and_verify(&module, key).await.unwrap_err();
    assert!(module.status().borrow().may_be_restarting());

    let limit = Instant::now() + WAIT_TIMEOUT;
    while module.status().borrow().may_be_restarting() {
        assert!(Instant::now() < limit, "it still counts as restarting");
        wait_until_ready(&module).await;
        sign_and_verify(&module, key).await.unwrap_err();
    }

    token.faults.remove("late");
    wait_until_signing(&module, key).await;
    assert!(module.status().borrow().may_be_restarting());
}
