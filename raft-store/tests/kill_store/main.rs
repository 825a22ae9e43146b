//! Tests that a killed process loses no acknowledged write, and that it exits after a failed fsync
//! (R5, R6, R40). The process is another instance of this program, running [`subprocess_main`].
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::exit,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests fail by panicking, and the child reports through its output and exit code"
)]

#[path = "../store/archive.rs"]
mod archive;
#[path = "../store/entries.rs"]
mod entries;
mod interrupted;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use entries::{id, large_entry, meta, vote};
use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::data_dir::DataDir;
use tokio::sync::Mutex;

const DATA_DIR: &str = "QUORATE_TEST_DATA_DIR";
/// What the child does: `create` or `open` a data directory, or `use` its store.
const JOB: &str = "QUORATE_TEST_JOB";

/// Only one test runs at a time. A process that another test starts would otherwise inherit the
/// lock of a data directory that is open here.
static SERIAL: Mutex<()> = Mutex::const_new(());

/// The child process that the tests start and kill. It prints each vote and entry once the store
/// has acknowledged it.
#[tokio::test]
#[ignore = "only runs as a child of other tests"]
async fn subprocess_main() {
    let Ok(dir) = env::var(DATA_DIR) else { return };
    match env::var(JOB).unwrap().as_str() {
        "create" => {
            DataDir::create(Path::new(&dir)).unwrap();
            return;
        }
        "open" => {
            DataDir::open(Path::new(&dir), None).unwrap();
            return;
        }
        _ => {}
    }

    let opened = DataDir::open(Path::new(&dir), None)
        .and_then(|dir| Ok((dir.open_store(&Auditor::default())?, dir)));
    let (mut log, _dir) = opened.unwrap_or_else(|error| {
        eprintln!("fsync at open: {error}");
        std::process::exit(error.exit_code().into())
    });
    println!("opened");

    let last = log.get_log_state().await.unwrap().last_log_id;
    let start = last.map_or(0, |last| last.index + 1);
    let term = log
        .read_vote()
        .await
        .unwrap()
        .map_or(1, |vote| vote.leader_id.term + 1);
    log.save_vote(&vote(term, 1)).await.unwrap();
    println!("vote {term}");

    for index in start..=u64::MAX {
        // Large entries make RocksDB start a new write-ahead log every few dozen appends.
        let entry = large_entry(term, index, 64 << 10);
        log.blocking_append([entry]).await.unwrap();
        println!("entry {index}");
        log.save_committed(Some(id(term, index))).await.unwrap();
        if index % 50 == 49 && index > start + 20 {
            log.publish_snapshot(&meta(term, index), b"state").unwrap();
            log.purge(id(term, index - 20)).await.unwrap();
        }
    }
}

/// Starts the child process, under the command line `tracer` unless that is empty.
fn start(dir: &Path, tracer: &[&str], job: &str) -> Child {
    let program = env::current_exe().unwrap();
    let mut command = match tracer {
        [] => Command::new(program),
        [tracer, arguments @ ..] => {
            let mut command = Command::new(tracer);
            command.args(arguments).arg(program);
            command
        }
    };

    command.args([
        "--exact",
        "--ignored",
        "subprocess_main",
        "--nocapture",
        "--test-threads=1",
    ]);
    command
        .env(DATA_DIR, dir)
        .env(JOB, job)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// The last vote and entry that the child has reported as durable.
#[derive(Debug, Default, Clone, Copy)]
struct Acknowledged {
    vote: u64,
    entry: Option<u64>,
    lines: usize,
}

/// Starts the child process under strace, which injects `fault` into the system call `call`.
fn start_with_fault(dir: &Path, call: &str, fault: &str, job: &str) -> Child {
    let trace = format!("trace={call}");
    let inject = format!("inject={call}:{fault}");
    let tracer = [
        "strace",
        "-f",
        "-qq",
        "-o",
        "/dev/null",
        "-e",
        &trace,
        "-e",
        &inject,
    ];
    start(dir, &tracer, job)
}

/// Reads the child's acknowledgments until there are `enough` or the child exits.
fn read_acknowledgments(child: &mut Child, enough: usize) -> Acknowledged {
    let mut acknowledged = Acknowledged::default();
    let stdout = child.stdout.as_mut().unwrap();
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        match line.split_once(' ') {
            Some(("vote", term)) => acknowledged.vote = term.parse().unwrap(),
            Some(("entry", index)) => acknowledged.entry = Some(index.parse().unwrap()),
            _ => continue,
        }
        acknowledged.lines += 1;
        if acknowledged.lines >= enough {
            break;
        }
    }
    acknowledged
}

/// Opens the data directory after its process has ended, and checks that every acknowledged entry
/// is there.
async fn assert_nothing_lost(path: &Path, acknowledged: Acknowledged) {
    let dir = DataDir::open(path, None).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    let vote = log.read_vote().await.unwrap();
    assert!(
        vote.map_or(0, |vote| vote.leader_id.term) >= acknowledged.vote,
        "{vote:?}, {acknowledged:?}"
    );

    let last = log.get_log_state().await.unwrap().last_log_id;
    assert!(
        last.map(|last| last.index) >= acknowledged.entry,
        "{last:?}, {acknowledged:?}"
    );
    entries::indexes(&mut log).await;
}

#[tokio::test]
async fn kill_9_at_any_moment_loses_nothing_acknowledged_r5() {
    let _serial = SERIAL.lock().await;
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("data");
    DataDir::create(&path).unwrap();

    let mut total = 0;
    let mut most_logs = 0;
    for round in 0..15 {
        let mut child = start(&path, &[], "use");
        // Vary the moment of the kill, so that some rounds are interrupted during a purge.
        let acknowledged = read_acknowledgments(&mut child, 1 + round * 37 % 211);
        child.kill().unwrap();
        let status = child.wait().unwrap();
        assert_eq!(status.signal(), Some(9), "{acknowledged:?}");

        let names = fs::read_dir(path.join("db")).unwrap();
        let logs =
            names.filter(|name| name.as_ref().unwrap().path().extension() == Some("log".as_ref()));
        most_logs = most_logs.max(logs.count());
        assert_nothing_lost(&path, acknowledged).await;
        total += acknowledged.lines;
    }

    assert!(
        most_logs > 1,
        "the child was never killed with more than one write-ahead log"
    );
    println!("{total} acknowledgments over 15 kills, none lost, with up to {most_logs} logs");
}

#[tokio::test]
async fn a_second_process_is_refused_until_the_first_is_killed_r40() {
    let _serial = SERIAL.lock().await;
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("data");
    DataDir::create(&path).unwrap();

    let mut child = start(&path, &[], "use");
    let acknowledged = read_acknowledgments(&mut child, 3);
    let error = DataDir::open(&path, None).unwrap_err();
    assert_eq!(error.exit_code(), 74, "{error}");

    child.kill().unwrap();
    child.wait().unwrap();
    assert_nothing_lost(&path, acknowledged).await;
}

/// Runs strace once, because a container can have it installed but forbid tracing.
fn require_strace() {
    let works = Command::new("strace")
        .args(["-o", "/dev/null", "true"])
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success());
    test_kit::require("strace", works);
}

#[tokio::test]
#[ignore = "needs strace"]
async fn the_process_exits_without_retrying_a_failed_fsync_r6() {
    let _serial = SERIAL.lock().await;
    require_strace();

    // Only one call fails, so a process that retried would succeed and keep running.
    for (call, when) in [
        ("fdatasync", 1),
        ("fdatasync", 2),
        ("fdatasync", 30),
        ("fsync", 1),
        ("fsync", 3),
    ] {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data");
        DataDir::create(&path).unwrap();

        let fault = format!("error=EIO:when={when}");
        let mut child = start_with_fault(&path, call, &fault, "use");
        let acknowledged = read_acknowledgments(&mut child, 5000);
        assert!(
            acknowledged.lines < 5000,
            "{call} {when}: the child kept running after a failed fsync"
        );

        let output = child.wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(74), "{call} {when}: {text}");
        assert!(
            text.contains("fsync") && text.contains(path.to_str().unwrap()),
            "{text}"
        );

        println!(
            "{call} {when}: exited with code 74 after {} acknowledgments",
            acknowledged.lines
        );
        assert_nothing_lost(&path, acknowledged).await;
    }
}

/// A killed process leaves unsynced bytes in the page cache. The next process reads them, and must
/// sync them before it relies on them.
#[tokio::test]
#[ignore = "needs strace"]
async fn opening_syncs_what_it_reads_r5() {
    let _serial = SERIAL.lock().await;
    require_strace();
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("data");
    DataDir::create(&path).unwrap();
    let mut first = start(&path, &[], "use");
    read_acknowledgments(&mut first, 20);
    first.kill().unwrap();
    first.wait().unwrap();

    let trace = temp.path().join("trace");
    let options = "-f -qq -y -s 200 -e trace=fsync,fdatasync,write,rename -o";
    let mut tracer = vec!["strace"];
    tracer.extend(options.split(' '));
    tracer.push(trace.to_str().unwrap());
    let mut second = start(&path, &tracer, "use");
    let acknowledged = read_acknowledgments(&mut second, 5);
    assert_eq!(acknowledged.lines, 5);
    // Killing strace would leave the traced process running, so close its output pipe instead.
    drop(second.stdout.take());
    second.wait().unwrap();

    let text = fs::read_to_string(&trace).unwrap();
    let (before, _after) = text
        .split_once(r#""opened\n"#)
        .expect("the child opened the store");
    let synced = |name: &str| {
        before
            .lines()
            .any(|line| line.contains("sync(") && line.contains(&format!("{name}>")))
    };

    for name in [
        "data/identity",
        "data/rollback-guard",
        "data/boot.new",
        ".sst",
        "data",
        "data/db",
    ] {
        assert!(
            synced(name),
            "{name} was not synced before the store was opened:\n{before}"
        );
    }
    assert_renames_are_synced(before);
}

/// Checks that each atomic write syncs the file before its rename, and the directory afterward.
fn assert_renames_are_synced(trace: &str) {
    let calls: Vec<&str> = trace.lines().collect();
    let mut seen = 0;
    for (position, line) in calls.iter().enumerate() {
        if !line.contains("rename(") || !line.contains(".new\",") {
            continue;
        }

        let thread = line.split(' ').next().unwrap();
        let is_own_sync = |call: &&&str| call.starts_with(thread) && call.contains("sync(");
        let (earlier, later) = calls.split_at(position);
        let before = earlier.iter().rfind(is_own_sync).expect("a sync before");
        let after = later.iter().find(is_own_sync).expect("a sync after");
        assert!(
            before.contains(".new>") && after.contains("data>"),
            "{before}\n{line}\n{after}"
        );
        seen += 1;
    }

    assert!(
        seen >= 2,
        "boot and guard are replaced at each open:\n{trace}"
    );
}
