//! A device that fails, hangs, crashes, disappears and returns (R28, R30).

use std::time::{Duration, Instant};

use hsm::HsmErrorKind;
use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::Curve;

use crate::token::{PATIENCE, SIGN, Token, failed, key, signed, signs_again, until, works};

/// How long it may take to notice that a token has disappeared or returned, on a slow machine.
const SOON: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_token_that_returns_signs_again_r28() {
    let token = Token::new();
    let module = token.ready_patient().await;
    let key = key(&module, Curve::Secp256k1);
    let gone = Instant::now();
    token.take_away();
    let status = until(&module, "error", |now| now.error.is_some()).await;
    assert!(gone.elapsed() < SOON, "{:?}", gone.elapsed());
    assert!(status.keys.is_empty());
    failed(&module, "was not found").await;
    let rejected = signed(&module, key).await.unwrap_err();
    assert!(rejected.what.contains("was not found"), "{rejected}");
    token.bring_back();
    let back = Instant::now();
    works(&module).await;
    assert!(back.elapsed() < SOON, "{:?}", back.elapsed());
    signed(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn no_pin_is_tried_before_a_late_token_appears_r28() {
    let token = Token::new();
    token.take_away();
    let module = token.start_with(token.patient());
    failed(&module, "was not found").await;
    wait_for("five tries", PATIENCE, async || token.processes() >= 5)
        .await
        .unwrap();
    assert_eq!(token.faults.calls("C_Login"), 0);
    token.bring_back();
    let back = Instant::now();
    works(&module).await;
    assert!(back.elapsed() < SOON, "{:?}", back.elapsed());
    signed(&module, key(&module, Curve::P256)).await.unwrap();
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
    let module = token.start_with(token.patient());
    failed(&module, "was not found").await;
    let mut status = module.status();
    status.borrow_and_update();
    let tries = token.processes();
    wait_for("three more tries", PATIENCE, async || {
        token.processes() >= tries + 3
    })
    .await
    .unwrap();
    assert!(!status.has_changed().unwrap(), "{:?}", status.borrow());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_signature_that_hangs_fails_in_time_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::Secp256k1);
    token.once("C_Sign", FaultAction::DelayMs(60_000));
    let asked = Instant::now();
    let late = signed(&module, key).await.unwrap_err();
    assert!(
        asked.elapsed() < SIGN + Duration::from_secs(5),
        "{:?}",
        asked.elapsed()
    );
    assert_eq!(late.kind, HsmErrorKind::TimedOut, "{late}");
    signs_again(&module, key).await;
    wait_for("a new process", PATIENCE, async || token.processes() >= 2)
        .await
        .unwrap();
    signs_again(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_hang_is_noticed_after_its_request_was_canceled_r30() {
    let token = Token::new();
    // All four hang before the first of them is late.
    let module = token.ready_patient().await;
    let key = key(&module, Curve::Secp256k1);
    token.faults.add(
        "C_Sign",
        &FaultRule::new("C_Sign", FaultAction::Hang).times(4),
    );
    for used in 1..=4 {
        let gone = signed(&module, key);
        tokio::select! {
            _ = gone => panic!("it should hang"),
            hung = wait_for("a hang", PATIENCE, async || token.faults.used("C_Sign") == used) => hung.unwrap(),
        }
    }
    wait_for("a new process", PATIENCE, async || token.processes() >= 2)
        .await
        .unwrap();
    works(&module).await;
    signed(&module, key).await.unwrap();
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
        token.once(function, FaultAction::Hang);
        let lost = match function {
            "C_Initialize" => "CKR_DEVICE_ERROR",
            _ => "CKR_SESSION_HANDLE_INVALID",
        };
        token.once("C_Sign", FaultAction::Return(lost.into()));
        signed(&module, key).await.unwrap_err();
        wait_for(function, PATIENCE, async || {
            token.faults.used(function) == 1
        })
        .await
        .unwrap();
        signs_again(&module, key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn an_idle_module_that_hangs_is_replaced_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::P256);
    token.once("C_GetSessionInfo", FaultAction::Hang);
    let status = until(&module, "error", |now| now.error.is_some()).await;
    assert_eq!(status.error.unwrap().kind, HsmErrorKind::TimedOut);
    works(&module).await;
    signs_again(&module, key).await;
    assert!(token.processes() >= 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_check_that_hangs_does_not_delay_reconnecting_r28() {
    let token = Token::new();
    let module = token.ready_patient().await;
    let key = key(&module, Curve::P256);
    token.once("C_GetSessionInfo", FaultAction::Hang);
    wait_for("a hang", PATIENCE, async || {
        token.faults.used("C_GetSessionInfo") == 1
    })
    .await
    .unwrap();
    token.once("C_Sign", FaultAction::Return("CKR_DEVICE_ERROR".into()));
    signed(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_module_crash_fails_no_request_r28() {
    let token = Token::new();
    let module = token.ready_patient().await;
    let key = key(&module, Curve::Ed25519);
    for (function, processes) in [("C_Sign", 2), ("C_SignInit", 3)] {
        token.once(function, FaultAction::Crash);
        signed(&module, key).await.unwrap();
        assert_eq!(token.faults.used(function), 1);
        assert_eq!(token.processes(), processes);
    }
    token.once("C_GetSessionInfo", FaultAction::Crash);
    wait_for("a crash without a request", PATIENCE, async || {
        token.processes() >= 4
    })
    .await
    .unwrap();
    signs_again(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_module_that_always_crashes_restarts_with_pauses_r28() {
    let token = Token::new();
    let module = token.ready().await;
    let key = key(&module, Curve::P256);
    token
        .faults
        .add("crash", &FaultRule::new("C_Sign", FaultAction::Crash));
    signed(&module, key).await.unwrap_err();
    failed(&module, "ended").await;
    let (begun, before) = (Instant::now(), token.processes());
    wait_for("three more tries", PATIENCE, async || {
        token.processes() >= before + 3
    })
    .await
    .unwrap();
    assert!(
        begun.elapsed() > Duration::from_millis(500),
        "{:?}",
        begun.elapsed()
    );
    token.faults.remove("crash");
    works(&module).await;
    signs_again(&module, key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_missing_module_is_named_and_loaded_once_it_exists() {
    let token = Token::new();
    let mut config = token.patient();
    let (real, path) = (config.module.clone(), token.path().join("module.so"));
    config.module.clone_from(&path);
    let module = token.start_with(config);
    failed(&module, "module.so").await;
    std::os::unix::fs::symlink(real, path).unwrap();
    works(&module).await;
    signed(&module, key(&module, Curve::P256)).await.unwrap();
}
