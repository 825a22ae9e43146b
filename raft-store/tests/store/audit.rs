//! Tests what an auditor receives, when, and in which order, with real data directories and the
//! real state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;
use openraft::RaftSnapshotBuilder as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use raft_store::audit::{AuditEvent, AuditSink, Auditor};
use raft_store::data_dir::DataDir;
use raft_store::memory::MemoryDisk;
use raft_store::state_machine::StateMachine;
use raft_store::types::{Entry, EntryPayload, Vote};
use rules::NodeId;
use rules::command::{Action, Advance, Enrollment, OperatorCommand, Proposal, Record};
use rules::state::{Chains, KeyRole, Policy, SignatureMode};
use tezos::{ChainId, Curve, Digest, Kind, Level, LevelRound, PublicKey, Round, SecretKey};

use crate::entries::{self, id};

const CHAIN: ChainId = ChainId([1, 2, 3, 4]);

/// Records each event as a line of text.
#[derive(Debug, Default)]
struct RecordingSink(Mutex<Vec<String>>);

impl RecordingSink {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

impl AuditSink for RecordingSink {
    fn emit(&self, node: NodeId, event: AuditEvent<'_>) {
        let line = match event {
            AuditEvent::Boot { counter } => format!("boot {counter}"),
            AuditEvent::Vote { term, candidate } => format!("vote {term} for {candidate}"),
            AuditEvent::BecameLeader { term } => format!("leads {term}"),
            AuditEvent::Durable { entry, watermark } => match watermark {
                Some(watermark) => format!("durable {entry} {}", watermark.level_round),
                None => format!("durable {entry}"),
            },
            AuditEvent::Truncated { from } => format!("truncated from {from}"),
            AuditEvent::Applied {
                entry,
                watermark,
                recorded,
            } => {
                let state = match recorded {
                    _ if watermark.digest.is_empty() => "closed",
                    Some(_) => "recorded",
                    None => "granted",
                };
                format!("applied {entry} {} {state}", watermark.level_round)
            }
            AuditEvent::Membership { entry, .. } => format!("membership {entry}"),
            AuditEvent::Signed { .. }
            | AuditEvent::Part { .. }
            | AuditEvent::Released { .. }
            | AuditEvent::Proved { .. }
            | AuditEvent::OtherSigner { .. }
            | AuditEvent::Refused { .. } => "a request".to_owned(),
        };
        self.0.lock().unwrap().push(format!("{node}: {line}"));
    }
}

fn recording_auditor() -> (Arc<RecordingSink>, Auditor) {
    let events = Arc::new(RecordingSink::default());
    let sink: Arc<dyn AuditSink> = Arc::<RecordingSink>::clone(&events);
    (events, Auditor::new(NodeId(2), Some(sink)))
}

fn dir() -> (tempfile::TempDir, PathBuf) {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("data");
    DataDir::create(&path).unwrap();
    (temp, path)
}

fn open(path: &Path) -> DataDir {
    DataDir::open(path, None).unwrap()
}

fn vote(term: u64, node: u64) -> Vote {
    Vote::new(term, NodeId(node))
}

fn level_round(level: u32) -> LevelRound {
    LevelRound::new(Level::new(level).unwrap(), Round::ZERO)
}

fn advance(key: &PublicKey, level: u32) -> Advance {
    Advance {
        key: key.hash(),
        chain: CHAIN,
        kind: Kind::Attestation,
        level_round: level_round(level),
        digest: Digest::of(&level.to_be_bytes()),
    }
}

fn entry(index: u64, action: Action) -> Entry {
    let proposal = Proposal { at_s: 0, action };
    Entry::new(id(1, index), EntryPayload::Normal(proposal))
}

fn enroll(key: &PublicKey) -> Action {
    Action::Command(OperatorCommand::Enroll(Box::new(Enrollment {
        generation: 0,
        public_key: key.clone(),
        policy: Policy {
            role: KeyRole::Baker,
            signatures: SignatureMode::Recorded,
            kinds: Kind::ALL.iter().copied().collect(),
            operations: BTreeSet::new(),
            ballots: BTreeSet::new(),
            chains: Chains::Listed(BTreeMap::from([(CHAIN, Level::ZERO)])),
            authorized_keys: Vec::new(),
        },
        imports: Vec::new(),
    })))
}

#[tokio::test]
async fn a_vote_is_reported_once_it_is_durable() {
    let (_temp, path) = dir();
    let (events, auditor) = recording_auditor();
    let mut log = open(&path).open_store(&auditor).unwrap();
    events.take();

    log.save_vote(&vote(3, 1)).await.unwrap();
    assert!(
        events.take().is_empty(),
        "a vote for another node is only reported when the response is sent"
    );

    log.save_vote(&vote(4, 2)).await.unwrap();
    assert_eq!(events.take(), ["2: vote 4 for 2"]);

    // An election win is reported on the first poll, without waiting for the sync.
    let lead = Vote::new_committed(4, NodeId(2));
    let mut saving = Box::pin(log.save_vote(&lead));
    let first = saving.as_mut().now_or_never();
    assert_eq!(events.take(), ["2: leads 4"], "{first:?}");
}

#[tokio::test]
async fn durable_and_truncated_entries_are_reported_in_order() {
    let (_temp, path) = dir();
    let (events, auditor) = recording_auditor();
    let key = SecretKey::generate(Curve::Ed25519).unwrap();
    let mut log = open(&path).open_store(&auditor).unwrap();
    events.take();

    let asked = Action::Advance(advance(key.public_key(), 7));
    log.blocking_append([entries::entry(1, 0), entry(1, asked)])
        .await
        .unwrap();
    let level_round = level_round(7);
    assert_eq!(
        events.take(),
        [
            "2: durable 1/0".to_owned(),
            format!("2: durable 1/1 {level_round}")
        ],
        "entries must be reported before the append is acknowledged"
    );

    log.truncate_after(Some(id(1, 0))).await.unwrap();
    assert_eq!(events.take(), ["2: truncated from 1"]);
}

/// A process can be killed between a write and its sync. The next process makes those entries
/// durable, so it must report them (R3).
#[tokio::test]
async fn startup_reports_entries_newer_than_the_rollback_guard() {
    let (_temp, path) = dir();
    {
        let dir = open(&path);
        let mut log = dir.open_store(&Auditor::default()).unwrap();
        log.save_vote(&entries::vote(1, 1)).await.unwrap();
        entries::append(&mut log, 1, 0, 4).await;
        log.save_committed(Some(id(1, 1))).await.unwrap();
    }

    let (events, auditor) = recording_auditor();
    let dir = open(&path);
    let _store = dir.open_store(&auditor).unwrap();
    assert_eq!(
        events.take(),
        [
            format!("2: boot {}", dir.boot().counter),
            "2: truncated from 4".to_owned(),
            "2: durable 1/2".to_owned(),
            "2: durable 1/3".to_owned(),
        ]
    );
}

fn machine(auditor: &Auditor) -> StateMachine {
    let log = MemoryDisk::new().open_store().unwrap();
    StateMachine::open(log)
        .unwrap()
        .with_auditor(auditor.clone())
}

fn apply(machine: &mut StateMachine, entries: Vec<Entry>) {
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    let applied = machine.apply(futures_util::stream::iter(entries));
    applied.now_or_never().unwrap().unwrap();
}

#[test]
fn only_changed_watermarks_are_reported() {
    let (events, auditor) = recording_auditor();
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let key = secret.public_key();
    let mut machine = machine(&auditor);

    let record = Record {
        advance: advance(key, 5),
        signature: secret.sign(b"whatever"),
    };
    let raise = OperatorCommand::RaiseWatermark {
        key: key.hash(),
        generation: 1,
        chain: CHAIN,
        kind: Some(Kind::Attestation),
        level: Level::new(9).unwrap(),
    };
    let actions = [
        enroll(key),
        Action::Advance(advance(key, 5)),
        Action::Advance(advance(key, 5)),
        Action::Advance(advance(key, 4)),
        Action::Record(record.clone()),
        Action::Record(record),
        Action::Command(raise),
    ];

    let entries = (1..)
        .zip(actions)
        .map(|(index, action)| entry(index, action));
    apply(&mut machine, entries.collect());

    let five = level_round(5);
    let nine = LevelRound::new(Level::new(9).unwrap(), Round::MAX);
    assert_eq!(
        events.take(),
        [
            format!("2: applied 1/2 {five} granted"),
            format!("2: applied 1/5 {five} recorded"),
            format!("2: applied 1/7 {nine} closed"),
        ]
    );
}

#[test]
fn the_watermarks_of_a_snapshot_are_reported() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let key = secret.public_key();
    let actions = [enroll(key), Action::Advance(advance(key, 5))];
    let entries: Vec<Entry> = (1..)
        .zip(actions)
        .map(|(index, action)| entry(index, action))
        .collect();
    let mut leader = machine(&Auditor::default());
    apply(&mut leader, entries);
    let built = async { leader.get_snapshot_builder().await.build_snapshot().await };
    let snapshot = built.now_or_never().unwrap().unwrap();

    let (events, auditor) = recording_auditor();
    let mut late = machine(&auditor);
    // The second installation changes nothing, so it must report nothing.
    for _ in 0..2 {
        let installed = late.install_snapshot(&snapshot.meta, snapshot.snapshot.clone());
        installed.now_or_never().unwrap().unwrap();
    }
    assert_eq!(
        events.take(),
        [format!("2: applied 1/2 {} granted", level_round(5))]
    );
}
