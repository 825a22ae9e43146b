//! A request that finds its session lost reconnects (R28, R31).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hsm::parent::{Module, ModuleStatus};
use shim_faults::FaultAction;
use test_kit::wait_for;
use tezos::Curve;
use tokio::sync::watch;

use crate::token::{
    Token, WAIT_TIMEOUT, key, reload, sign_and_verify, wait_until_ready, wait_until_signing,
};

/// An error that lasts no longer than this is not reported.
const GRACE: Duration = Duration::from_millis(300);

/// Errors after which the module opens new sessions in the same process.
const SESSION_ERRORS: [&str; 5] = [
    "CKR_SESSION_HANDLE_INVALID",
    "CKR_SESSION_CLOSED",
    "CKR_USER_NOT_LOGGED_IN",
    "CKR_OBJECT_HANDLE_INVALID",
    "CKR_KEY_HANDLE_INVALID",
];

/// Errors after which the module starts a new process.
const DEVICE_ERRORS: [&str; 6] = [
    "CKR_DEVICE_ERROR",
    "CKR_DEVICE_REMOVED",
    "CKR_TOKEN_NOT_PRESENT",
    "CKR_GENERAL_ERROR",
    "CKR_FUNCTION_FAILED",
    "CKR_CRYPTOKI_NOT_INITIALIZED",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_request_that_loses_its_session_is_signed_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Secp256k1);
    let mut status = module.status();
    status.borrow_and_update();

    for function in ["C_Sign", "C_SignInit"] {
        for code in SESSION_ERRORS {
            token.fail_once(function, FaultAction::Return(code.into()));
            let started = Instant::now();
            let signed = sign_and_verify(&module, key).await;
            let took = started.elapsed();

            assert!(signed.is_ok(), "{function} {code}: {signed:?}");
            assert_eq!(token.faults.used(function), 1);
            assert_eq!(token.process_count(), 1, "{function} {code}");
            assert_reported_only_if_slow(&module, &mut status, took).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_request_that_loses_its_device_is_signed_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Secp256k1);

    let mut processes = 1;
    for function in ["C_Sign", "C_SignInit"] {
        for code in DEVICE_ERRORS {
            token.fail_once(function, FaultAction::Return(code.into()));
            let signed = sign_and_verify(&module, key).await;
            assert!(signed.is_ok(), "{function} {code}: {signed:?}");
            processes += 1;
            assert_eq!(token.process_count(), processes, "{function} {code}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_request_is_signed_if_reconnecting_fails_once_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Ed25519);

    for lost in ["CKR_SESSION_HANDLE_INVALID", "CKR_DEVICE_ERROR"] {
        for function in [
            "C_GetTokenInfo",
            "C_OpenSession",
            "C_Login",
            "C_FindObjectsInit",
            "C_GetAttributeValue",
            "C_SignInit",
        ] {
            for code in SESSION_ERRORS.iter().chain(&DEVICE_ERRORS) {
                token.fail_once(function, FaultAction::Return((*code).into()));
                token.fail_once("C_Sign", FaultAction::Return(lost.into()));
                let signed = sign_and_verify(&module, key).await;
                assert!(signed.is_ok(), "{lost}, {function} {code}: {signed:?}");
                assert_eq!(token.faults.used(function), 1, "{lost}, {function} {code}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn already_logged_in_counts_as_logged_in_r28() {
    let token = Token::new();
    // The device logs in, and reports that it was logged in before.
    let already = FaultAction::ReturnAfter("CKR_USER_ALREADY_LOGGED_IN".into());
    token.fail_once("C_Login", already);

    let module = token.ready_relaxed().await;
    sign_and_verify(&module, key(&module, Curve::P256))
        .await
        .unwrap();
    assert_eq!(token.faults.used("C_Login"), 1);
    assert_eq!(
        (token.faults.calls("C_Login"), token.process_count()),
        (1, 1)
    );
    assert_eq!(token.pins.rejected(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn requests_that_fail_together_cause_one_reconnect_r28() {
    let token = Token::new();
    let module = Arc::new(token.ready_relaxed().await);
    let key = key(&module, Curve::P256);

    for (code, replaced) in [("CKR_SESSION_HANDLE_INVALID", 0), ("CKR_DEVICE_ERROR", 1)] {
        let logins = token.faults.calls("C_Login");
        let processes = token.process_count();

        // One failure is enough: the other requests lose their session with it.
        token.fail_once("C_SignInit", FaultAction::Return(code.into()));
        let tasks: Vec<_> = (0..16)
            .map(|_| {
                let module = Arc::clone(&module);
                tokio::spawn(async move { sign_and_verify(&module, key).await })
            })
            .collect();
        let mut errors = Vec::new();
        for task in tasks {
            errors.extend(task.await.unwrap().err());
        }

        assert_eq!(errors, [], "{code}");
        assert_eq!(token.faults.calls("C_Login") - logins, 1, "{code}");
        assert_eq!(token.process_count() - processes, replaced, "{code}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn signing_again_after_an_error_returns_one_signature_r31() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Secp256k1);

    for code in ["CKR_DEVICE_ERROR", "CKR_SESSION_HANDLE_INVALID"] {
        token.fail_once("C_Sign", FaultAction::ReturnAfter(code.into()));
        sign_and_verify(&module, key).await.unwrap();
        assert_eq!(token.faults.used("C_Sign"), 1);
    }
    let ambiguous = token
        .faults
        .log()
        .into_iter()
        .filter(|call| call.after.is_some());
    assert_eq!(ambiguous.count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn an_idle_module_notices_a_lost_login_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::P256);
    let logins = token.faults.calls("C_Login");

    token.fail_once(
        "C_GetSessionInfo",
        FaultAction::Return("CKR_SESSION_HANDLE_INVALID".into()),
    );
    wait_for("another login", WAIT_TIMEOUT, async || {
        token.faults.calls("C_Login") > logins
    })
    .await
    .unwrap();

    wait_until_signing(&module, key).await;
    assert_eq!(token.process_count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_request_for_a_missing_key_does_not_cause_a_reconnect() {
    let token = Token::new();
    let module = token.ready_relaxed().await;

    let other = tezos::SecretKey::generate(Curve::P256).unwrap();
    let error = sign_and_verify(&module, other.public_key().hash())
        .await
        .unwrap_err();
    assert_eq!(error.kind, hsm::HsmErrorKind::Unusable);

    sign_and_verify(&module, key(&module, Curve::P256))
        .await
        .unwrap();
    assert_eq!(
        (token.faults.calls("C_Login"), token.process_count()),
        (1, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_refresh_fails_no_request() {
    let token = Token::new();
    let module = Arc::new(token.ready_relaxed().await);
    let mut status = module.status();
    status.borrow_and_update();

    // Sign continuously with every key until the refreshes are over.
    let refreshing = Arc::new(AtomicBool::new(true));
    let counters: [Arc<AtomicUsize>; 3] = Default::default();
    let mut tasks = Vec::new();
    let curves = [Curve::P256, Curve::Secp256k1, Curve::Ed25519];
    for (curve, counter) in curves.into_iter().zip(counters.clone()) {
        let key = key(&module, curve);
        let module = Arc::clone(&module);
        let refreshing = Arc::clone(&refreshing);
        tasks.push(tokio::spawn(async move {
            let mut errors = Vec::new();
            while counter.load(Ordering::Relaxed) < 50 || refreshing.load(Ordering::Relaxed) {
                if let Err(error) = sign_and_verify(&module, key).await {
                    errors.push(error);
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                counter.fetch_add(1, Ordering::Relaxed);
            }
            errors
        }));
    }
    let request_counts = || {
        counters
            .each_ref()
            .map(|counter| counter.load(Ordering::Relaxed))
    };

    let mut slowest = Duration::ZERO;
    for _ in 0..5 {
        let started = Instant::now();
        let done = reload(&module);
        let done = tokio::task::spawn_blocking(move || done.recv_timeout(WAIT_TIMEOUT));
        done.await.unwrap().unwrap();
        let took = started.elapsed();
        slowest = slowest.max(took);
        assert_reported_only_if_slow(&module, &mut status, took).await;

        // Each refresh can cost a request one of its attempts, so let the current ones finish.
        let before = request_counts();
        wait_for("the end of each request", WAIT_TIMEOUT, async || {
            request_counts()
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before)
        })
        .await
        .unwrap();
    }

    refreshing.store(false, Ordering::Relaxed);
    for task in tasks {
        let errors = task.await.unwrap();
        // New requests are allowed to fail only if a refresh outlasted the grace period.
        assert!(
            errors.is_empty() || slowest >= GRACE,
            "{slowest:?}: {errors:?}"
        );
    }
    assert!(token.faults.calls("C_Login") >= 6);
    assert!(
        token.process_count() >= 6,
        "some modules list keys only once"
    );
}

/// Checks that the status changed only if reconnecting took longer than the grace period, as it may
/// on a slow machine.
async fn assert_reported_only_if_slow(
    module: &Module,
    status: &mut watch::Receiver<ModuleStatus>,
    took: Duration,
) {
    if status.has_changed().unwrap() {
        assert!(took >= GRACE, "{took:?}: {:?}", status.borrow());
        wait_until_ready(module).await;
        status.borrow_and_update();
    }
}
