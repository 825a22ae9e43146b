//! Cuts the power while the store of a node writes to a `lossyfs` disk in strict mode. The store
//! must not lose anything that it acknowledged (R5, R6, R8, R9). It runs in a second process of
//! this test program, in [`subprocess_main`].
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::exit,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test fails by panicking, and its child prints what it acknowledges"
)]

#[path = "../../../raft-store/tests/store/archive.rs"]
mod archive;
#[path = "../../../raft-store/tests/store/entries.rs"]
mod entries;
mod guard;
mod interrupted;
mod rotation;

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use std::{env, thread};

use lossyfs::{Control, CutTiming, FsyncOrdering, Mount, Options, Survival};
use openraft::RaftLogReader as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::types::{Entry, EntryPayload, LogId, SnapshotMeta, Vote};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rules::NodeId;
use rules::command::{Action, OperatorCommand as StoredCommand, Proposal};
use tempfile::TempDir;
use tokio::sync::Mutex;

const DIRECTORY: &str = "QUORATE_TEST_DIRECTORY";
/// What the child does: `create` or `open` a data directory, or `use`, `rotate` or `start-and-stop`
/// its store.
const JOB: &str = "QUORATE_TEST_JOB";
/// How many disks to test; the default is 5.
const SEEDS: &str = "QUORATE_TEST_SEEDS";

/// Runs one test at a time. Otherwise, a process that another test starts could inherit an open
/// directory and keep its lock.
static SERIAL: Mutex<()> = Mutex::const_new(());

/// Longer than any of these runs takes on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(2);

fn log_id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: term.into(),
        index,
    }
}

/// Creates an entry whose content depends on its index.
fn entry(term: u64, index: u64) -> Entry {
    let action = Action::Command(StoredCommand::Format { format: 1 });
    let proposal = Proposal {
        at_s: index,
        action,
    };
    Entry::new(log_id(term, index), EntryPayload::Normal(proposal))
}

/// The entry point of the child process. Does nothing unless another test has started it.
#[tokio::test]
#[ignore = "only runs as a child of other tests"]
async fn subprocess_main() {
    let Ok(directory) = env::var(DIRECTORY) else {
        return;
    };
    let directory = Path::new(&directory);
    let job = env::var(JOB).unwrap();

    match job.as_str() {
        "create" => {
            DataDir::create(directory).unwrap_or_else(exit_with);
            println!("created");
        }
        "open" => {
            DataDir::open(directory, None).unwrap_or_else(exit_with);
        }
        "use" => write_until_power_cut(directory).await,
        "rotate" => rotation::rotate(directory).await,
        "start-and-stop" => guard::start_and_stop(directory).await,
        _ => panic!("unknown job {job:?}"),
    }
}

/// Appends, snapshots and purges like a node, and prints each acknowledged vote and entry.
async fn write_until_power_cut(directory: &Path) {
    let opened = DataDir::open(directory, None).unwrap_or_else(exit_with);
    let mut log = opened
        .open_store(&Auditor::default())
        .unwrap_or_else(exit_with);
    println!("opened"); // ends the line that the test harness began
    let last = log.get_log_state().await.unwrap().last_log_id;
    let start = last.map_or(0, |last| last.index + 1);
    let before = log.read_vote().await.unwrap();
    let term = before.map_or(1, |vote| vote.leader_id.term + 1);
    log.save_vote(&Vote::new_committed(term, NodeId(1)))
        .await
        .unwrap();
    println!("vote {term}");

    for index in start..=u64::MAX {
        log.blocking_append([entry(term, index)]).await.unwrap();
        println!("entry {index}");
        log.save_committed(Some(log_id(term, index))).await.unwrap();

        if index % 50 == 49 && index > start + 20 {
            let meta = SnapshotMeta {
                last_log_id: Some(log_id(term, index)),
                ..SnapshotMeta::default()
            };
            log.publish_snapshot(&meta, b"state").unwrap();
            log.purge(log_id(term, index - 20)).await.unwrap();
        }
    }
}

/// Exits like a node that cannot use its data directory.
fn exit_with<T>(error: DataDirError) -> T {
    eprintln!("{error}");
    std::process::exit(error.exit_code().into())
}

#[derive(Debug, Default, Clone, Copy)]
struct Acknowledged {
    vote: u64,
    entry: Option<u64>,
    peer_port: u16,
    created: bool,
}

/// A child process, and a thread that reads what it acknowledges.
struct StoreProcess {
    child: Child,
    acknowledged: thread::JoinHandle<Acknowledged>,
}

impl StoreProcess {
    fn start(directory: &Path, job: &str) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "--ignored",
                "subprocess_main",
                "--nocapture",
                "--test-threads=1",
            ])
            .env(DIRECTORY, directory)
            .env(JOB, job)
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = command.spawn().unwrap();

        let stdout = child.stdout.take().unwrap();
        let acknowledged = thread::spawn(move || {
            let mut acknowledged = Acknowledged::default();
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                match line.split_once(' ') {
                    Some(("vote", term)) => acknowledged.vote = term.parse().unwrap(),
                    Some(("entry", index)) => acknowledged.entry = Some(index.parse().unwrap()),
                    Some(("peer", port)) => acknowledged.peer_port = port.parse().unwrap(),
                    _ if line.ends_with("created") => acknowledged.created = true,
                    _ => {}
                }
            }
            acknowledged
        });
        Self {
            child,
            acknowledged,
        }
    }

    fn wait(mut self) -> (ExitStatus, Acknowledged) {
        let status = self.child.wait().unwrap();
        (status, self.acknowledged.join().unwrap())
    }

    fn kill(mut self) -> Acknowledged {
        // It may have exited already, because all its requests fail.
        self.child.kill().ok();
        self.wait().1
    }
}

/// A disk for the data directory of a store.
struct Machine {
    control: Control,
    _mount: Mount,
    directory: TempDir,
}

impl Machine {
    fn start(options: Options) -> Self {
        test_kit::require_ok("FUSE", lossyfs::available());
        let directory = tempfile::tempdir().unwrap();
        let mount = Mount::start(directory.path(), options).unwrap();
        Self {
            control: mount.control(),
            _mount: mount,
            directory,
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("data")
    }
}

/// What a restarted node finds on the disk.
#[derive(Debug)]
struct RecoveredState {
    vote: u64,
    last: Option<u64>,
    /// Whether the store truncated an unreadable tail of the log.
    torn: bool,
}

/// Opens the data directory like a restarted node. Checks the content of all entries.
async fn reopen(path: &Path) -> Result<RecoveredState, DataDirError> {
    let directory = DataDir::open(path, None)?;
    let mut log = directory.open_store(&Auditor::default())?;
    let vote = log.read_vote().await.unwrap();
    let last = log.get_log_state().await.unwrap().last_log_id;

    for found in log.try_get_log_entries(0..).await.unwrap() {
        let term = found.log_id.leader_id.term;
        assert_eq!(found.payload, entry(term, found.log_id.index).payload);
    }

    Ok(RecoveredState {
        vote: vote.map_or(0, |vote| vote.leader_id.term),
        last: last.map(|last| last.index),
        torn: log.torn_tail().is_some(),
    })
}

/// Runs the store until a power cut at a random fsync or operation. Returns what it acknowledged.
fn run_until_cut(
    machine: &Machine,
    random: &mut ChaCha8Rng,
    survivals: &[Survival],
) -> (Acknowledged, Survival) {
    match random.random_range(0..3) {
        0 => machine
            .control
            .cut_at_fsync(random.random_range(1..150), CutTiming::Before),
        1 => machine
            .control
            .cut_at_fsync(random.random_range(1..150), CutTiming::After),
        _ => machine.control.cut_at_op(random.random_range(1..600)),
    }

    let running = StoreProcess::start(&machine.path(), "use");
    machine.control.wait_for_power_cut(TIMEOUT).unwrap();
    let acknowledged = running.kill();

    let survival = survivals[random.random_range(0..survivals.len())];
    machine.control.reboot(survival, random.random());
    (acknowledged, survival)
}

/// Returns whether the manifest of RocksDB is missing. RocksDB writes its name to `CURRENT` before
/// it fsyncs the directory. Without a journal, a power cut may lose only the manifest, and the node
/// refuses to start.
fn is_manifest_missing(error: &DataDirError) -> bool {
    let words = error.to_string();
    error.exit_code() == 65
        && words.contains("db/MANIFEST-")
        && words.contains("No such file or directory")
}

/// Cuts the power repeatedly. After each cut, the node must have all that it acknowledged.
async fn assert_survives_power_cuts(options: Options, survivals: &[Survival]) {
    let _serial = SERIAL.lock().await;
    let mut entries = 0;
    let mut dropped = 0;
    let mut torn = 0;
    let mut missing_manifests = 0;

    let seeds = env::var(SEEDS).map_or(5, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let machine = Machine::start(options);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        DataDir::create(&machine.path()).unwrap();

        // All rounds use the same disk, so that the power is also cut during recovery.
        let mut required = Acknowledged::default();
        for round in 0..8 {
            let (acknowledged, survival) = run_until_cut(&machine, &mut random, survivals);
            required.vote = required.vote.max(acknowledged.vote);
            required.entry = required.entry.max(acknowledged.entry);

            let found = match reopen(&machine.path()).await {
                Ok(found) => found,
                Err(error)
                    if options.order == FsyncOrdering::Strict && is_manifest_missing(&error) =>
                {
                    assert_eq!(survival, Survival::Random, "{error}");
                    missing_manifests += 1;
                    break;
                }
                Err(error) => panic!("seed {seed} round {round} {survival}: {error}, {required:?}"),
            };
            torn += u64::from(found.torn);
            assert!(
                found.vote >= required.vote && found.last >= required.entry,
                "seed {seed} round {round} {survival}: {found:?}, {required:?}"
            );
            required.entry = found.last;
        }

        entries += required.entry.unwrap_or(0);
        dropped += machine.control.stats().dropped_ops;
    }

    println!(
        "{entries} entries over at most {} power cuts, none lost; {dropped} changes dropped; {torn} \
         logs with a torn tail; {missing_manifests} databases without a manifest",
        seeds * 8
    );
    assert!(
        entries > 200,
        "{entries} entries are too few to prove anything"
    );
    assert!(dropped > 40, "the cuts dropped only {dropped} changes");
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn power_cuts_lose_nothing_acknowledged_r5() {
    assert_survives_power_cuts(Options::strict(), &Survival::ALL).await;
}

/// The disk may lose an unsynced sector of the log but keep a later one. RocksDB alone cannot
/// distinguish that from a damaged record that was synced.
#[tokio::test]
#[ignore = "needs FUSE"]
async fn node_starts_after_a_power_cut_that_kept_random_writes_r8() {
    assert_survives_power_cuts(Options::default(), &[Survival::Random]).await;
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn failed_fsync_exits_the_process_without_data_loss_r6() {
    let _serial = SERIAL.lock().await;
    for number in [1, 2, 3, 5, 8, 13, 40, 41] {
        let machine = Machine::start(Options::strict());
        DataDir::create(&machine.path()).unwrap();
        machine.control.eio_at_fsync(number);

        let (status, acknowledged) = StoreProcess::start(&machine.path(), "use").wait();
        assert_eq!(
            machine.control.stats().eios,
            1,
            "fsync {number} should have failed once"
        );
        assert_eq!(status.code(), Some(74), "fsync {number}: {acknowledged:?}");

        machine.control.reboot(Survival::Keep, 0);
        let found = reopen(&machine.path()).await.unwrap();
        assert!(
            found.vote >= acknowledged.vote && found.last >= acknowledged.entry,
            "fsync {number}: {found:?}, {acknowledged:?}"
        );
    }
}

/// Proves that these tests would notice a lost entry.
#[tokio::test]
#[ignore = "needs FUSE"]
async fn harness_detects_a_disk_that_ignores_fsync() {
    let _serial = SERIAL.lock().await;
    let machine = Machine::start(Options::strict());
    DataDir::create(&machine.path()).unwrap();
    machine.control.set_fsync_ignored(true);
    machine.control.cut_at_fsync(60, CutTiming::After);

    let running = StoreProcess::start(&machine.path(), "use");
    machine.control.wait_for_power_cut(TIMEOUT).unwrap();
    let acknowledged = running.kill();
    assert!(machine.control.stats().lies > 50);
    assert!(acknowledged.entry > Some(10), "{acknowledged:?}");

    machine.control.reboot(Survival::Drop, 0);
    let found = reopen(&machine.path()).await.unwrap();
    assert_eq!((found.vote, found.last), (0, None), "{acknowledged:?}");
}
