//! Builds log entries and temporary stores. `chaos/tests/store_power` includes this module too.
#![allow(dead_code, reason = "each test executable uses a different subset")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use openraft::RaftLogReader as _;
use openraft::alias::OneshotReceiverOf;
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::type_config::TypeConfigExt as _;
use raft_store::database::{Log, StoreError};
use raft_store::rocks;
use raft_store::types::{Entry, EntryPayload, LogId, Membership, SnapshotMeta, Types, Vote};
use rules::NodeId;
use rules::command::{Action, OperatorCommand, Proposal};
use rules::member::Member;

pub(crate) fn id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: term.into(),
        index,
    }
}

pub(crate) fn vote(term: u64, node: u64) -> Vote {
    Vote::new_committed(term, NodeId(node))
}

/// Returns an entry that can be recognized by its index.
pub(crate) fn entry(term: u64, index: u64) -> Entry {
    let action = Action::Command(OperatorCommand::Format { format: 1 });
    Entry::new(
        id(term, index),
        EntryPayload::Normal(Proposal {
            at_s: index,
            action,
        }),
    )
}

/// The approximate encoded size of each member in a [`large_entry`].
const MEMBER_BYTES: usize = 256;

/// Returns an entry that is larger than `bytes`. Writing a few megabytes of these makes RocksDB
/// start a new write-ahead log.
pub(crate) fn large_entry(term: u64, index: u64, bytes: usize) -> Entry {
    let member = Member {
        address: format!("{}:1", "x".repeat(MEMBER_BYTES - 36))
            .parse()
            .unwrap(),
        ..Member::default()
    };
    let members = (index..)
        .take(bytes.div_ceil(MEMBER_BYTES).max(1))
        .map(|id| (NodeId(id), member.clone()));
    let membership = Membership::new(
        vec![[NodeId(index)].into()],
        members.collect::<BTreeMap<_, _>>(),
    );
    Entry::new(
        id(term, index),
        EntryPayload::Membership(membership.unwrap()),
    )
}

/// Returns the metadata of a snapshot that ends at the given entry.
pub(crate) fn meta(term: u64, index: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(id(term, index)),
        ..SnapshotMeta::default()
    }
}

/// A temporary directory with an empty database.
pub(crate) struct TestDir {
    _temp: tempfile::TempDir,
    root: PathBuf,
}

impl TestDir {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_owned();
        rocks::create(&root.join("db")).unwrap();
        Self { _temp: dir, root }
    }

    pub(crate) fn db(&self) -> PathBuf {
        self.root.join("db")
    }

    pub(crate) fn snapshot(&self) -> PathBuf {
        self.root.join("snapshot")
    }

    pub(crate) fn open(&self) -> Result<Log, StoreError> {
        open(&self.root)
    }
}

pub(crate) fn open(root: &Path) -> Result<Log, StoreError> {
    rocks::open(&root.join("db"), &root.join("snapshot"), None)
}

/// Appends entries `from..to` of a term, with one durable append for each.
pub(crate) async fn append(log: &mut Log, term: u64, from: u64, to: u64) {
    for index in from..to {
        log.blocking_append([entry(term, index)]).await.unwrap();
    }
}

/// Returns the indexes in the log, after checking that each entry is the one that was written.
pub(crate) async fn indexes(log: &mut Log) -> Vec<u64> {
    let entries = log.try_get_log_entries(0..).await.unwrap();
    for found in &entries {
        let term = found.log_id.leader_id.term;
        let index = found.log_id.index;
        let written = match &found.payload {
            EntryPayload::Membership(large) => {
                large_entry(term, index, large.nodes().count() * MEMBER_BYTES)
            }
            EntryPayload::Blank | EntryPayload::Normal(_) => entry(term, index),
        };
        assert!(found.payload == written.payload, "entry {index}");
    }

    entries.iter().map(|entry| entry.log_id.index).collect()
}

/// Starts an append, and returns a future for its completion.
pub(crate) async fn start_append(
    log: &mut Log,
    index: u64,
) -> OneshotReceiverOf<Types, Result<(), std::io::Error>> {
    let (sender, receiver) = Types::oneshot();
    log.append([entry(1, index)], IOFlushed::<Types>::signal(sender))
        .await
        .unwrap();
    receiver
}
