use std::fs;
use std::path::PathBuf;

use raft_store::types::EntryId;
use rules::NodeId;
use tezos::{Curve, PublicKeyHash, Signature};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::*;

const KEY: &str = "tz1RuHDSj9P7mNNhfKxsyLGRDahTX5QD1DdP";

struct TestDir {
    directory: tempfile::TempDir,
}

impl TestDir {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { directory }
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("audit.jsonl")
    }

    fn lines(&self) -> Vec<serde_json::Value> {
        let text = fs::read_to_string(self.file()).unwrap();
        assert!(text.is_empty() || text.ends_with('\n'), "a whole last line");
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

fn emit_release(audit: &AuditFile, replayed: bool) -> Signature {
    let signature = Signature::from_raw(Curve::Ed25519, &[7; 64]).unwrap();
    let key: PublicKeyHash = KEY.parse().unwrap();
    let entry = EntryId { term: 2, index: 9 };
    audit.emit(
        NodeId(3),
        AuditEvent::Released {
            entry: (!replayed).then_some(entry),
            key,
            bytes: &[0x13, 0xff],
            signature: &signature,
            replayed,
            decided: entry,
            forwarded_by: Some(NodeId(1)),
        },
    );
    signature
}

#[test]
fn a_released_signature_is_written_immediately_r46() {
    let test_dir = TestDir::new();
    let audit = AuditFile::open(&test_dir.file()).unwrap();
    let before = monotonic_us();
    let signature = emit_release(&audit, false);

    let [line] = &test_dir.lines()[..] else {
        panic!("one line");
    };
    let at_us = line["at_us"].as_u64().unwrap();
    assert!((before..=monotonic_us()).contains(&at_us));
    assert!(line["time"].as_str().unwrap().ends_with('Z'));

    let mut fields = line.clone();
    for name in ["at_us", "time"] {
        fields.as_object_mut().unwrap().remove(name);
    }
    let expected = serde_json::json!({
        "event": "released",
        "node": 3,
        "entry": {"term": 2, "index": 9},
        "decided": {"term": 2, "index": 9},
        "key": KEY,
        "bytes": "13ff",
        "signature": signature.to_string(),
        "replayed": false,
        "forwarded_by": 1,
    });
    assert_eq!(fields, expected);
}

#[test]
fn a_recorded_signature_has_no_own_entry() {
    let test_dir = TestDir::new();
    emit_release(&AuditFile::open(&test_dir.file()).unwrap(), true);
    let lines = test_dir.lines();
    assert_eq!(lines[0]["entry"], serde_json::Value::Null);
    assert_eq!(lines[0]["decided"]["index"], 9);
}

#[test]
fn a_second_process_appends_to_the_file() {
    let test_dir = TestDir::new();
    emit_release(&AuditFile::open(&test_dir.file()).unwrap(), false);
    emit_release(&AuditFile::open(&test_dir.file()).unwrap(), false);
    assert_eq!(test_dir.lines().len(), 2);
}

/// `/dev/full` accepts no bytes, like a full disk.
#[test]
fn a_lost_line_is_counted_and_does_not_stop_the_node_r46() {
    let audit = AuditFile::open(Path::new("/dev/full")).unwrap();
    emit_release(&audit, false);
    emit_release(&audit, false);
    assert_eq!(audit.lost_lines().get(), 2);
}

#[test]
fn a_line_after_an_incomplete_one_stays_readable() {
    let test_dir = TestDir::new();
    let audit = AuditFile::open(&test_dir.file()).unwrap();
    emit_release(&audit, false);
    audit.appender.lock().torn = true;
    emit_release(&audit, false);

    let text = fs::read_to_string(test_dir.file()).unwrap();
    let lines: Vec<&str> = text.split('\n').collect();
    assert_eq!(lines.len(), 4, "two lines, the cut between them, the end");
    assert_eq!((lines[1], lines[3]), ("", ""));
}

#[test]
fn a_moved_file_is_created_again_on_reopen() {
    let test_dir = TestDir::new();
    let audit = AuditFile::open(&test_dir.file()).unwrap();
    emit_release(&audit, false);

    let old = test_dir.directory.path().join("audit.jsonl.1");
    #[expect(
        clippy::disallowed_methods,
        reason = "as logrotate moves it, without an fsync"
    )]
    fs::rename(test_dir.file(), &old).unwrap();
    emit_release(&audit, false);
    assert_eq!(
        fs::read_to_string(&old).unwrap().lines().count(),
        2,
        "the old file stays in use until it is reopened"
    );

    audit.reopen().unwrap();
    emit_release(&audit, false);
    assert_eq!(test_dir.lines().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failure_to_reopen_is_logged_once_per_outage() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(log.reopen().unwrap())
        .finish();
    let _guard = tracing::subscriber::set_default(subscriber);

    let test_dir = TestDir::new();
    let audit = Arc::new(AuditFile::open(&test_dir.file()).unwrap());
    // A handler for SIGHUP would keep the test process alive after its terminal closes.
    let hangup = signal(SignalKind::user_defined2()).unwrap();
    tokio::spawn(reopen_audit(hangup, Some(audit)));

    // The fraction keeps our changes to the directory from coinciding with a check.
    let several_checks = CHECK_INTERVAL.mul_f32(2.1);
    for outages in 1..=2 {
        fs::remove_dir_all(test_dir.directory.path()).unwrap();
        sleep(several_checks).await;
        fs::create_dir(test_dir.directory.path()).unwrap();
        sleep(several_checks).await;

        let text = fs::read_to_string(log.path()).unwrap();
        assert_eq!(text.matches("cannot reopen").count(), outages, "{text}");
    }
}

#[test]
fn the_error_names_the_file_and_what_to_do() {
    let test_dir = TestDir::new();
    let path = test_dir.directory.path().join("no/such/audit.jsonl");
    for error in [
        AuditFile::open(&path).unwrap_err(),
        AuditFile::check(&path).unwrap_err(),
        AuditFile::check(test_dir.directory.path()).unwrap_err(),
    ] {
        let text = error.to_string();
        assert!(
            text.contains("audit_file") && text.contains("remove the line"),
            "{text}"
        );
    }

    AuditFile::check(&test_dir.file()).unwrap();
    assert!(!test_dir.file().exists(), "the check created the file");
}
