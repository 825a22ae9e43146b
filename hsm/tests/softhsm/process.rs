//! A module process exits with its parent, and is replaced when it stops responding (R30).

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use hsm::HsmErrorKind;
use rustix::process::{Pid, Signal, kill_process};
use shim_faults::{FaultAction, FaultRule};
use test_kit::{wait_for, wait_for_blocking};
use tezos::Curve;

use crate::token::{
    Token, WAIT_TIMEOUT, key, sign_and_verify, wait_for_error, wait_until_ready, wait_until_signing,
};

/// The environment variable that passes the token's directory to [`subprocess_main`].
const HOME: &str = "QUORATE_TEST_HOME";

/// The environment variable that tells [`subprocess_main`] how many signatures should hang.
const HANGS: &str = "QUORATE_TEST_HANGS";

/// How long a killed process may take to end, on a slow machine.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Acts as a node. Another test runs this as a subprocess and then kills it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "only runs as a child of other tests"]
async fn subprocess_main() {
    let Some(home) = std::env::var_os(HOME) else {
        return;
    };
    let hangs: usize = std::env::var(HANGS).unwrap().parse().unwrap();
    let token = Token::at(Path::new(&home), b"1234");
    let mut config = token.config();
    config.sessions = hangs.max(1);
    config.timeouts.sign = Duration::from_mins(1);
    let module = Arc::new(token.start_with(config));
    wait_until_ready(&module).await;
    let key = key(&module, Curve::P256);

    if hangs > 0 {
        token
            .faults
            .add("hang", &FaultRule::new("C_Sign", FaultAction::Hang));
    }
    for _ in 0..hangs {
        let module = Arc::clone(&module);
        tokio::spawn(async move { sign_and_verify(&module, key).await });
    }

    println!("ready");
    std::future::pending::<()>().await;
}

fn start_parent(token: &Token, hangs: usize) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "--ignored",
            "process::subprocess_main",
            "--nocapture",
        ])
        .env(HOME, token.path())
        .env(HANGS, hangs.to_string())
        .stdout(Stdio::null())
        .spawn()
        .unwrap()
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_module_process_exits_with_its_parent_even_if_it_hangs_r30() {
    for hangs in [0, 16] {
        let token = Token::new();
        let mut parent = start_parent(&token, hangs);
        let minute = Duration::from_mins(1);
        wait_for_blocking("a ready parent", minute, || match hangs {
            0 => token.faults.calls("C_GetSessionInfo") > 0,
            _ => token.faults.used("hang") == hangs,
        })
        .unwrap();
        let child = token.pid();
        assert!(is_running(child));

        parent.kill().unwrap();
        parent.wait().unwrap();
        wait_for_blocking("the end of the child", Duration::from_secs(1), || {
            !is_running(child)
        })
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn dropping_a_module_kills_its_process() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    token.faults.add(
        "hang",
        &FaultRule::new("C_GetSessionInfo", FaultAction::Hang),
    );
    wait_for("a hang", WAIT_TIMEOUT, async || {
        token.faults.used("hang") >= 1
    })
    .await
    .unwrap();

    let child = token.pid();
    drop(module);
    wait_for_blocking("the end of the child", EXIT_TIMEOUT, || !is_running(child)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_killed_idle_process_is_replaced() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let key = key(&module, Curve::Ed25519);

    signal(token.pid(), Signal::KILL);
    wait_for("a new process", WAIT_TIMEOUT, async || {
        token.process_count() == 2
    })
    .await
    .unwrap();

    // Wait for the login to finish. SoftHSM rewrites the token then, and a kill could destroy it.
    wait_until_signing(&module, key).await;
    signal(token.pid(), Signal::KILL);
    // A request that finds the process gone is signed too.
    sign_and_verify(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn requests_that_lose_their_process_share_the_next_one_r28() {
    let token = Token::new();
    let module = Arc::new(token.ready_relaxed().await);
    let key = key(&module, Curve::P256);

    token.faults.add(
        "hang",
        &FaultRule::new("C_Sign", FaultAction::Hang).times(4),
    );
    let tasks: Vec<_> = (0..4)
        .map(|_| {
            let module = Arc::clone(&module);
            tokio::spawn(async move { sign_and_verify(&module, key).await })
        })
        .collect();
    wait_for("four hangs", WAIT_TIMEOUT, async || {
        token.faults.used("hang") == 4
    })
    .await
    .unwrap();

    signal(token.pid(), Signal::KILL);
    for task in tasks {
        task.await.unwrap().unwrap();
    }

    // Each of the four requests asked to reconnect, and one reconnect was enough.
    sign_and_verify(&module, key).await.unwrap();
    assert_eq!(
        (token.process_count(), token.faults.calls("C_Login")),
        (2, 2)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_stopped_process_is_replaced_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let child = token.pid();
    let key = key(&module, Curve::P256);

    signal(child, Signal::STOP);
    let late = sign_and_verify(&module, key).await.unwrap_err();
    assert_eq!(late.kind, HsmErrorKind::TimedOut, "{late}");

    wait_until_signing(&module, key).await;
    wait_for_blocking("the end of the stopped one", EXIT_TIMEOUT, || {
        !is_running(child)
    })
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_process_with_invalid_responses_is_reported_and_killed() {
    let token = Token::new();
    // A valid response to a request that was never sent.
    let unsolicited = r#"printf '\020\0\0\0\0\0\0\0[99,{"Ok":null}]' >&0; exec sleep 60"#;
    for (script, expected) in [
        ("exec sleep 60 <&- ", "closed its socket"),
        ("exec cat /dev/zero >&0", "an invalid response"),
        ("exec cat /dev/urandom >&0", "an invalid response"),
        (unsolicited, "a response without a request"),
        ("exit 3", "exit status: 3"),
    ] {
        let mut config = token.config();
        config.launch.program = "/bin/sh".into();
        let pid_file = token.path().join("pid");
        let script = format!("echo $$ > {}; {script}", pid_file.display());
        config.launch.arguments = vec!["-c".into(), script.into()];
        let module = token.start_with(config);

        let error = wait_for_error(&module, expected)
            .await
            .error
            .unwrap()
            .message;
        assert!(error.contains("module process"), "{error}");
        let pid = || fs::read_to_string(&pid_file).ok()?.trim().parse().ok();
        drop(module);
        wait_for_blocking("the end of it", EXIT_TIMEOUT, || {
            !pid().is_some_and(is_running)
        })
        .unwrap();
    }

    let mut config = token.config();
    config.launch.program = "/nonexistent/quorate".into();
    wait_for_error(
        &token.start_with(config),
        "cannot start /nonexistent/quorate",
    )
    .await;
}

/// Returns whether the process exists and isn't a zombie.
fn is_running(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat
        .rsplit(')')
        .next()
        .and_then(|rest| rest.trim().chars().next());
    state.is_some_and(|state| state != 'Z' && state != 'X')
}

fn signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal).unwrap();
}
