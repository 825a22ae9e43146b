//! A device that fails, hangs, crashes, disappears and returns (R28, R30).

use std::time::{Duration, Instant};

use hsm::HsmErrorKind;
use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::Curve;

use crate::token::{
    SIGN_TIMEOUT, Token, WAIT_TIMEOUT, key, sign_and_verify, wait_for_error, wait_for_status,
    wait_until_ready, wait_until_signing,
};

/// How long it may take to notice that a token has disappeared or returned, on a slow machine.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_token_that_returns_signs_again_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Secp256k1);

    let gone = Instant::now();
    token.unplug();
    let status = wait_for_status(&module, "error", |status| status.error.is_some()).await;
    assert!(gone.elapsed() < DETECTION_TIMEOUT, "{:?}", gone.elapsed());
    assert!(status.keys.is_empty());
    wait_for_error(&module, "was not found").await;
    let rejected = sign_and_verify(&module, key).await.unwrap_err();
    assert!(rejected.message.contains("was not found"), "{rejected}");

    token.plug_in();
    let back = Instant::now();
    wait_until_ready(&module).await;
    assert!(back.elapsed() < DETECTION_TIMEOUT, "{:?}", back.elapsed());
    sign_and_verify(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn no_pin_is_tried_before_a_late_token_appears_r28() {
    let token = Token::new();
    token.unplug();

    let module = token.start_with(token.relaxed_config());
    wait_for_error(&module, "was not found").await;
    wait_for("five tries", WAIT_TIMEOUT, async || {
        token.process_count() >= 5
    })
    .await
    .unwrap();
    assert_eq!(token.faults.calls("C_Login"), 0);

    token.plug_in();
    let back = Instant::now();
    wait_until_ready(&module).await;
    assert!(back.elapsed() < DETECTION_TIMEOUT, "{:?}", back.elapsed());
    sign_and_verify(&module, key(&module, Curve::P256))
        .await
        .unwrap();
    assert_eq!(token.faults.calls("C_Login"), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn the_error_of_a_missing_token_is_reported_once_r28() {
    let token = Token::new();
    // Each attempt takes longer than the grace period.
    token.faults.add(
        "slow",
        &FaultRule::new("C_GetSlotList", FaultAction::DelayMs(400)),
    );
    token.faults.add(
        "absent",
        &FaultRule::new(
            "C_GetTokenInfo",
            FaultAction::Return("CKR_DEVICE_REMOVED".into()),
        ),
    );

    let module = token.start_with(token.relaxed_config());
    wait_for_error(&module, "was not found").await;

    let mut status = module.status();
    status.borrow_and_update();
    let tries = token.process_count();
    wait_for("three more tries", WAIT_TIMEOUT, async || {
        token.process_count() >= tries + 3
    })
    .await
    .unwrap();
    assert!(!status.has_changed().unwrap(), "{:?}", status.borrow());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_hung_signature_times_out_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::Secp256k1);

    token.fail_once("C_Sign", FaultAction::DelayMs(60_000));
    let started = Instant::now();
    let late = sign_and_verify(&module, key).await.unwrap_err();
    assert!(
        started.elapsed() < SIGN_TIMEOUT + Duration::from_secs(5),
        "{:?}",
        started.elapsed()
    );
    assert_eq!(late.kind, HsmErrorKind::TimedOut, "{late}");

    wait_until_signing(&module, key).await;
    wait_for("a new process", WAIT_TIMEOUT, async || {
        token.process_count() >= 2
    })
    .await
    .unwrap();
    wait_until_signing(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_hang_is_noticed_after_its_request_was_canceled_r30() {
    let token = Token::new();
    // The long timeout lets all four sessions hang before the first request is overdue.
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Secp256k1);
    token.faults.add(
        "C_Sign",
        &FaultRule::new("C_Sign", FaultAction::Hang).times(4),
    );

    for used in 1..=4 {
        let hang = wait_for("a hang", WAIT_TIMEOUT, async || {
            token.faults.used("C_Sign") == used
        });
        tokio::select! {
            _ = sign_and_verify(&module, key) => panic!("it should hang"),
            result = hang => result.unwrap(),
        }
    }

    wait_for("a new process", WAIT_TIMEOUT, async || {
        token.process_count() >= 2
    })
    .await
    .unwrap();
    wait_until_ready(&module).await;
    sign_and_verify(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_token_that_connects_but_is_too_slow_stays_unavailable_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::Secp256k1);
    let slow = FaultRule::new("C_GetSessionInfo", FaultAction::DelayMs(60_000));
    token.faults.add("slow", &slow);

    wait_for("a check after the reconnect", WAIT_TIMEOUT, async || {
        token.faults.used("slow") >= 2
    })
    .await
    .unwrap();
    assert!(module.status().borrow().keys.is_empty());

    token.faults.remove("slow");
    wait_until_signing(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_module_that_hangs_while_connecting_is_replaced_r30() {
    for function in [
        "C_Initialize",
        "C_Login",
        "C_FindObjectsInit",
        "C_CloseSession",
    ] {
        let token = Token::new();
        let module = token.ready().await;
        let key = key(&module, Curve::P256);

        token.fail_once(function, FaultAction::Hang);
        let lost = match function {
            "C_Initialize" => "CKR_DEVICE_ERROR",
            _ => "CKR_SESSION_HANDLE_INVALID",
        };
        token.fail_once("C_Sign", FaultAction::Return(lost.into()));
        sign_and_verify(&module, key).await.unwrap_err();

        wait_for(function, WAIT_TIMEOUT, async || {
            token.faults.used(function) == 1
        })
        .await
        .unwrap();
        wait_until_signing(&module, key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn an_idle_module_that_hangs_is_replaced_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::P256);

    token.fail_once("C_GetSessionInfo", FaultAction::Hang);
    let status = wait_for_status(&module, "error", |status| status.error.is_some()).await;
    assert_eq!(status.error.unwrap().kind, HsmErrorKind::TimedOut);

    wait_until_ready(&module).await;
    wait_until_signing(&module, key).await;
    assert!(token.process_count() >= 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_check_that_hangs_does_not_delay_reconnecting_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::P256);

    token.fail_once("C_GetSessionInfo", FaultAction::Hang);
    wait_for("a hang", WAIT_TIMEOUT, async || {
        token.faults.used("C_GetSessionInfo") == 1
    })
    .await
    .unwrap();

    token.fail_once("C_Sign", FaultAction::Return("CKR_DEVICE_ERROR".into()));
    sign_and_verify(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_module_crash_fails_no_request_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Ed25519);

    for (function, processes) in [("C_Sign", 2), ("C_SignInit", 3)] {
        token.fail_once(function, FaultAction::Crash);
        sign_and_verify(&module, key).await.unwrap();
        assert_eq!(token.faults.used(function), 1);
        assert_eq!(token.process_count(), processes);
    }

    token.fail_once("C_GetSessionInfo", FaultAction::Crash);
    wait_for("a crash without a request", WAIT_TIMEOUT, async || {
        token.process_count() >= 4
    })
    .await
    .unwrap();
    wait_until_signing(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_module_that_always_crashes_restarts_with_backoff_r28() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::P256);

    token
        .faults
        .add("crash", &FaultRule::new("C_Sign", FaultAction::Crash));
    sign_and_verify(&module, key).await.unwrap_err();
    wait_for_error(&module, "exited").await;

    let started = Instant::now();
    let before = token.process_count();
    wait_for("three more tries", WAIT_TIMEOUT, async || {
        token.process_count() >= before + 3
    })
    .await
    .unwrap();
    assert!(
        started.elapsed() > Duration::from_millis(500),
        "{:?}",
        started.elapsed()
    );

    token.faults.remove("crash");
    wait_until_ready(&module).await;
    wait_until_signing(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_missing_module_is_named_and_loaded_once_it_exists() {
    let token = Token::new();
    let mut config = token.relaxed_config();
    let real = config.module.clone();
    let path = token.path().join("module.so");
    config.module.clone_from(&path);
    let module = token.start_with(config);
    wait_for_error(&module, "module.so").await;

    std::os::unix::fs::symlink(real, path).unwrap();
    wait_until_ready(&module).await;
    sign_and_verify(&module, key(&module, Curve::P256))
        .await
        .unwrap();
}
