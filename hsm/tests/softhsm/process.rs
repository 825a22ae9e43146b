//! The process that holds a module ends with its parent, and is replaced when it is late (R30).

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

use crate::token::{PATIENCE, Token, failed, key, signed, signs_again, works};

/// The variable with the path of the token for [`parent`].
const HOME: &str = "QUORATE_TEST_HOME";

/// The variable with the number of signatures that hang in [`parent`].
const HANGS: &str = "QUORATE_TEST_HANGS";

/// How long a killed process may take to end, on a slow machine.
const SOON: Duration = Duration::from_secs(10);

/// Not a test: the process that another test starts and kills.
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
    config.timeouts.sign = Duration::from_secs(60);
    let module = Arc::new(token.start_with(config));
    works(&module).await;
    let key = key(&module, Curve::P256);
    if hangs > 0 {
        token
            .faults
            .add("hang", &FaultRule::new("C_Sign", FaultAction::Hang));
    }
    for _ in 0..hangs {
        let module = Arc::clone(&module);
        tokio::spawn(async move { signed(&module, key).await });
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
fn a_module_process_ends_with_its_parent_even_if_it_hangs_r30() {
    for hangs in [0, 16] {
        let token = Token::new();
        let mut parent = start_parent(&token, hangs);
        let minute = Duration::from_secs(60);
        wait_for_blocking("a ready parent", minute, || match hangs {
            0 => token.faults.calls("C_GetSessionInfo") > 0,
            _ => token.faults.used("hang") == hangs,
        })
        .unwrap();
        let child = token.pid();
        assert!(runs(child));
        parent.kill().unwrap();
        parent.wait().unwrap();
        wait_for_blocking("the end of the child", Duration::from_secs(1), || {
            !runs(child)
        })
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_process_ends_with_its_module() {
    let token = Token::new();
    let module = token.ready_patient().await;
    token.faults.add(
        "hang",
        &FaultRule::new("C_GetSessionInfo", FaultAction::Hang),
    );
    wait_for("a hang", PATIENCE, async || token.faults.used("hang") >= 1)
        .await
        .unwrap();
    let child = token.pid();
    drop(module);
    wait_for_blocking("the end of the child", SOON, || !runs(child)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_killed_idle_process_is_replaced() {
    let token = Token::new();
    let module = token.ready_patient().await;
    let key = key(&module, Curve::Ed25519);
    signal(token.pid(), Signal::KILL);
    wait_for("a new process", PATIENCE, async || token.processes() == 2)
        .await
        .unwrap();
    // SoftHSM writes its token during the login, and loses it if it is killed then.
    signs_again(&module, key).await;
    signal(token.pid(), Signal::KILL);
    // A request that finds the process gone is signed too.
    signed(&module, key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn requests_that_lose_their_process_share_the_next_one_r28() {
    let token = Token::new();
    let module = Arc::new(token.ready_patient().await);
    let key = key(&module, Curve::P256);
    token.faults.add(
        "hang",
        &FaultRule::new("C_Sign", FaultAction::Hang).times(4),
    );
    let all: Vec<_> = (0..4)
        .map(|_| {
            let module = Arc::clone(&module);
            tokio::spawn(async move { signed(&module, key).await })
        })
        .collect();
    wait_for("four hangs", PATIENCE, async || {
        token.faults.used("hang") == 4
    })
    .await
    .unwrap();
    signal(token.pid(), Signal::KILL);
    for one in all {
        one.await.unwrap().unwrap();
    }
    // Each of the four requests asked to reconnect, and one reconnect was enough.
    signed(&module, key).await.unwrap();
    assert_eq!((token.processes(), token.faults.calls("C_Login")), (2, 2));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_stopped_process_is_replaced_r30() {
    let token = Token::new();
    let module = token.ready().await;
    let (child, key) = (token.pid(), key(&module, Curve::P256));
    signal(child, Signal::STOP);
    let late = signed(&module, key).await.unwrap_err();
    assert_eq!(late.kind, HsmErrorKind::TimedOut, "{late}");
    signs_again(&module, key).await;
    wait_for_blocking("the end of the stopped one", SOON, || !runs(child)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_process_with_invalid_responses_is_reported_and_killed() {
    let token = Token::new();
    // A valid response to a request that was never sent.
    let unasked = r#"printf '\020\0\0\0\0\0\0\0[99,{"Ok":null}]' >&0; exec sleep 60"#;
    for (script, words) in [
        ("exec sleep 60 <&- ", "closed its socket"),
        ("exec cat /dev/zero >&0", "an invalid response"),
        ("exec cat /dev/urandom >&0", "an invalid response"),
        (unasked, "a response without a request"),
        ("exit 3", "exit status: 3"),
    ] {
        let mut config = token.config();
        config.launch.program = "/bin/sh".into();
        let note = token.path().join("pid");
        let script = format!("echo $$ > {}; {script}", note.display());
        config.launch.arguments = vec!["-c".into(), script.into()];
        let module = token.start_with(config);

        let error = failed(&module, words).await.error.unwrap().what;
        assert!(error.contains("module process"), "{error}");
        let pid = || fs::read_to_string(&note).ok()?.trim().parse().ok();
        drop(module);
        wait_for_blocking("the end of it", SOON, || !pid().is_some_and(runs)).unwrap();
    }
    let mut config = token.config();
    config.launch.program = "/nonexistent/quorate".into();
    failed(
        &token.start_with(config),
        "cannot start /nonexistent/quorate",
    )
    .await;
}

/// Returns whether a process runs. A zombie does not.
fn runs(pid: u32) -> bool {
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
