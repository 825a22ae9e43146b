//! Tests each fault action from the perspective of a program that has loaded the shim.
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a test fails by panicking"
)]

mod shimmed_token;

use std::{
    os::unix::process::ExitStatusExt as _,
    time::{Duration, Instant},
};

use shim_faults::{FaultAction, FaultRule};
use shimmed_token::{READY, ShimmedToken, write};
use test_kit::wait_for_blocking;

#[test]
#[ignore = "needs SoftHSM"]
fn without_rules_the_shim_only_forwards() {
    let token = ShimmedToken::start();
    assert_eq!(
        token.run_ready(&["slots", "flags", "sign", "verify"]),
        [
            "slots: 1",
            "flags: final try false, login required true",
            "sign: ok",
            "verify: ok"
        ]
    );

    assert_eq!(token.faults.calls("C_GetFunctionList"), 1);
    assert_eq!(token.faults.calls("C_Login"), 1);
    assert_eq!(token.faults.calls("C_Sign"), 1);
    assert_eq!(token.faults.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_rule_returns_a_code_instead_of_calling_the_device() {
    let token = ShimmedToken::start();
    for (function, code, step, result) in [
        (
            "C_Sign",
            "CKR_SESSION_HANDLE_INVALID",
            "sign",
            "SessionHandleInvalid",
        ),
        (
            "C_Sign",
            "CKR_USER_NOT_LOGGED_IN",
            "sign",
            "UserNotLoggedIn",
        ),
        ("C_Sign", "CKR_DEVICE_ERROR", "sign", "DeviceError"),
        ("C_SignInit", "CKR_DEVICE_REMOVED", "sign", "DeviceRemoved"),
        ("C_Sign", "CKR_GENERAL_ERROR", "sign", "GeneralError"),
        (
            "C_OpenSession",
            "CKR_TOKEN_NOT_PRESENT",
            "open",
            "TokenNotPresent",
        ),
    ] {
        // The setup steps open a session of their own.
        let skip = u64::from(function == "C_OpenSession");
        let rule = FaultRule::new(function, FaultAction::Return(code.into()));
        token.faults.add("once", &rule.times(1).skip(skip));

        assert_eq!(
            token.run_ready(&[step, step]),
            [format!("{step}: {result}"), format!("{step}: ok")],
            "{function} {code}"
        );
        assert_eq!(token.faults.used("once"), 1);
    }
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_login_that_a_rule_fails_does_not_reach_the_device() {
    let token = ShimmedToken::start();
    for (code, result) in [
        ("CKR_PIN_INCORRECT", "PinIncorrect"),
        ("CKR_PIN_LOCKED", "PinLocked"),
        ("CKR_USER_ALREADY_LOGGED_IN", "UserAlreadyLoggedIn"),
    ] {
        let rule = FaultRule::new("C_Login", FaultAction::Return(code.into()));
        token.faults.add("login", &rule.times(1));

        assert_eq!(
            token.run(&["initialize", "open", "login", "login"]),
            [
                "initialize: ok",
                "open: ok",
                &format!("login: {result}"),
                "login: ok"
            ]
        );
    }
    assert_eq!(token.faults.calls("C_Login"), 6);
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_code_is_returned_after_the_device_has_signed() {
    let token = ShimmedToken::start();
    let rule = FaultRule::new(
        "C_Sign",
        FaultAction::ReturnAfter("CKR_DEVICE_ERROR".into()),
    );
    token.faults.add("ambiguous", &rule.times(1));

    assert_eq!(
        token.run_ready(&["sign", "sign", "verify"]),
        ["sign: DeviceError", "sign: ok", "verify: ok"]
    );

    let mut log = token.faults.log();
    log.retain(|call| call.result == "CKR_DEVICE_ERROR");
    assert_eq!(log.len(), 1, "{log:?}");
    assert_eq!(log[0].function, "C_Sign");
    assert_eq!(log[0].after.as_deref(), Some("CKR_OK"));
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_call_is_delayed_and_then_answered() {
    let token = ShimmedToken::start();
    token.faults.add(
        "slow",
        &FaultRule::new("C_Sign", FaultAction::DelayMs(700)).times(1),
    );

    let started = Instant::now();
    assert_eq!(
        token.run_ready(&["sign", "verify"]),
        ["sign: ok", "verify: ok"]
    );
    assert!(started.elapsed() >= Duration::from_millis(700));
    assert_eq!(token.faults.used("slow"), 1);
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_call_that_hangs_does_not_block_others() {
    let token = ShimmedToken::start();
    token.faults.add(
        "hang",
        &FaultRule::new("C_Sign", FaultAction::Hang).times(1),
    );

    let mut hanging = token.start_probe(&[&READY[..], &["sign"]].concat());
    wait_for_blocking("the hang", Duration::from_mins(1), || {
        token.faults.calls("C_Sign") == 1
    })
    .unwrap();
    assert_eq!(token.faults.used("hang"), 1);
    assert!(token.has_logged("C_Sign", "hang"));

    assert_eq!(token.run_ready(&["sign"]), ["sign: ok"]);
    assert!(hanging.is_running());
    hanging.end();
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_crash_rule_ends_the_process_with_sigsegv() {
    const SIGSEGV: i32 = 11;
    let token = ShimmedToken::start();
    token.faults.add(
        "crash",
        &FaultRule::new("C_Sign", FaultAction::Crash).times(1),
    );

    let steps = [&READY[..], &["sign"]].concat();
    assert_eq!(token.start_probe(&steps).wait().signal(), Some(SIGSEGV));
    assert!(token.has_logged("C_Sign", "crash"));

    assert_eq!(
        token.run_ready(&["sign"]),
        ["sign: ok"],
        "the rule was for one call"
    );
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_rule_can_make_a_signature_invalid() {
    let token = ShimmedToken::start();
    token.faults.add(
        "wrong",
        &FaultRule::new("C_Sign", FaultAction::WrongSignature).times(1),
    );

    assert_eq!(
        token.run_ready(&["sign", "verify", "sign", "verify"]),
        [
            "sign: ok",
            "verify: SignatureInvalid",
            "sign: ok",
            "verify: ok"
        ]
    );
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_rule_adds_a_flag_to_those_of_the_token() {
    let token = ShimmedToken::start();
    let flag = FaultAction::TokenFlag("CKF_USER_PIN_FINAL_TRY".into());
    token
        .faults
        .add("last", &FaultRule::new("C_GetTokenInfo", flag));

    assert_eq!(
        token.run(&["initialize", "flags"]),
        [
            "initialize: ok",
            "flags: final try true, login required true"
        ]
    );
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_rule_can_remove_a_token_for_a_while() {
    let token = ShimmedToken::start();
    // Listing the slots takes two calls. Skip the listing that `initialize` makes.
    let rule = FaultRule::new("C_GetSlotList", FaultAction::NoSlots)
        .skip(2)
        .times(2);
    token.faults.add("absent", &rule);

    assert_eq!(
        token.run(&["initialize", "slots", "slots"]),
        ["initialize: ok", "slots: 0", "slots: 1"]
    );
    assert_eq!(token.faults.used("absent"), 2);
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_rule_counts_across_processes_until_it_is_removed() {
    let token = ShimmedToken::start();
    token.faults.add(
        "login",
        &FaultRule::new("C_Login", FaultAction::Return("CKR_PIN_LOCKED".into())).times(3),
    );

    let steps = ["initialize", "open", "login", "login"];
    assert_eq!(
        token.run(&steps)[2..],
        ["login: PinLocked", "login: PinLocked"]
    );
    assert_eq!(token.run(&steps)[2..], ["login: PinLocked", "login: ok"]);

    token.faults.add(
        "login",
        &FaultRule::new("C_Login", FaultAction::Return("CKR_PIN_LOCKED".into())),
    );
    assert_eq!(
        token.run(&steps)[2..],
        ["login: PinLocked", "login: PinLocked"]
    );

    token.faults.remove("login");
    assert_eq!(token.run(&steps)[2], "login: ok");
    assert_eq!(token.faults.used("login"), 2);
}

#[test]
#[ignore = "needs SoftHSM"]
fn an_invalid_rule_fails_all_calls_and_is_logged() {
    let token = ShimmedToken::start();
    write(
        &token.dir.join("bad.json"),
        r#"{"function": "C_Sing", "action": "hang"}"#,
    );

    assert_eq!(token.run(&["initialize"]), ["initialize: GeneralError"]);
    let errors = token.faults.errors();
    assert!(
        errors[0].contains("bad.json: there is no function C_Sing"),
        "{errors:?}"
    );
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_module_that_cannot_be_loaded_is_logged() {
    let mut token = ShimmedToken::start();
    token.module = "/nonexistent/module.so".into();
    assert_eq!(token.run(&["initialize"]), ["initialize: GeneralError"]);
    let errors = token.faults.errors();
    assert!(errors[0].contains("/nonexistent/module.so"), "{errors:?}");
}

#[test]
#[ignore = "needs SoftHSM"]
fn the_log_never_contains_a_pin() {
    let token = ShimmedToken::start();
    assert_eq!(
        token.run(&["initialize", "open", "mistype"])[2],
        "mistype: PinIncorrect"
    );

    // Skip the first field, since a process ID could contain the same digits.
    for line in token.log().lines() {
        let (_, rest) = line.split_once(',').unwrap();
        assert!(!rest.contains("4321") && !rest.contains("1234"), "{line}");
    }
}
