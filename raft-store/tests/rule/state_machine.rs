//! Tests that the state machine agrees with the pure rules across restarts, power cuts and
//! snapshots, and that it rejects any state that it can't read.

use std::collections::BTreeSet;
use std::io;

use futures_util::{FutureExt as _, stream};
use openraft::storage::{IOFlushed, RaftLogStorage as _, RaftStateMachine};
use openraft::{EntryPayload, LogIdOptionExt as _, RaftSnapshotBuilder};
use proptest::prelude::*;
use raft_store::codec;
use raft_store::memory::MemoryDisk;
use raft_store::state_machine::StateMachine;
use raft_store::types::{Entry, LogId, Membership, SnapshotMeta};
use rules::command::{Action, Enrollment, FORMAT, OperatorCommand, Proposal};
use rules::member::{Fingerprint, Member};
use rules::state::State;
use serde_bytes::ByteBuf;
use tezos::Kind;

use crate::requests::steps::{Step, step};
use crate::requests::{CHAIN, block, enrollment, hash, import, level_round, message, signature};

mod baker_rows;
mod lost_cluster_rows;
mod snapshots;
mod stored_rows;

type Row = (Vec<u8>, Vec<u8>);

/// The size of a snapshot's magic bytes, format and checksum.
const SNAPSHOT_HEADER_LEN: usize = 38;

/// Returns a log ID in term 1.
fn log_id(index: u64) -> LogId {
    LogId::new_term_index(1, index)
}

fn entry(index: u64, action: Action) -> Entry {
    let payload = EntryPayload::Normal(Proposal {
        at_s: 1_700_000_000 + index,
        action,
    });
    Entry {
        log_id: log_id(index),
        payload,
    }
}

fn enroll(enrollment: Enrollment) -> Action {
    Action::Command(OperatorCommand::Enroll(Box::new(enrollment)))
}

fn apply(machine: &mut StateMachine, entries: &[Entry]) -> io::Result<()> {
    let entries = entries.iter().cloned().map(|entry| Ok((entry, None)));
    machine
        .apply(stream::iter(entries))
        .now_or_never()
        .expect("applying an entry never waits")
}

/// Returns a state machine on a new disk that has applied `actions` from index 1 on.
pub(crate) fn machine_with(actions: Vec<Action>) -> StateMachine {
    machine_on(&MemoryDisk::new(), actions)
}

fn machine_on(disk: &MemoryDisk, actions: Vec<Action>) -> StateMachine {
    let mut machine = StateMachine::open(disk.open_store().unwrap()).unwrap();
    let entries: Vec<_> = (1..)
        .zip(actions)
        .map(|(index, action)| entry(index, action))
        .collect();
    apply(&mut machine, &entries).unwrap();
    machine
}

pub(crate) fn snapshot(machine: &mut StateMachine) -> (SnapshotMeta, Vec<u8>) {
    let built = async { machine.get_snapshot_builder().await.build_snapshot().await };
    let snapshot = built.now_or_never().unwrap().unwrap();
    (snapshot.meta, snapshot.snapshot)
}

/// Takes a snapshot and extracts its rows.
fn rows(machine: &mut StateMachine) -> Vec<Row> {
    let (_, bytes) = snapshot(machine);

    let mut rest = &bytes[SNAPSHOT_HEADER_LEN..];
    let mut frames = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk() {
        let (frame, after) = after.split_at(u32::from_le_bytes(*length).try_into().unwrap());
        frames.push(frame);
        rest = after;
    }

    // The first frame holds the ID of the last applied entry.
    let mut rows = Vec::new();
    for frame in &frames[1..] {
        let (name, value): (ByteBuf, ByteBuf) = codec::decode(frame).unwrap();
        rows.push((name.into_vec(), value.into_vec()));
    }
    rows
}

/// Formats rows as they appear in the golden files.
fn hex_dump(rows: &[Row]) -> String {
    rows.iter()
        .map(|(name, value)| format!("{}: {}\n", hex::encode(name), hex::encode(value)))
        .collect()
}

pub(crate) fn install(
    machine: &mut StateMachine,
    meta: &SnapshotMeta,
    bytes: &[u8],
) -> io::Result<()> {
    machine
        .install_snapshot(meta, bytes.to_vec())
        .now_or_never()
        .unwrap()
}

fn applied(machine: &StateMachine) -> u64 {
    machine.reader().state().applied().map_or(0, |id| id.index)
}

/// What happens to a replica between two batches of entries.
#[derive(Clone, Copy, Debug)]
enum Disruption {
    None,
    Killed,
    PowerCut,
    Snapshot,
}

fn disruption() -> impl Strategy<Value = Disruption> {
    prop_oneof![
        3 => Just(Disruption::None),
        1 => Just(Disruption::Killed),
        1 => Just(Disruption::PowerCut),
        1 => Just(Disruption::Snapshot),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Covers R2 and R34.
    #[test]
    fn every_replica_has_the_state_that_follows_from_the_log_r26(
        steps in prop::collection::vec((step(), disruption()), 1..60),
    ) {
        check_against_model(steps);
    }
}

/// Runs `steps` through both a state machine and the pure rules, and compares them after each step.
fn check_against_model(steps: Vec<(Step, Disruption)>) {
    let first = Entry {
        log_id: log_id(0),
        payload: EntryPayload::Blank,
    };
    let format = Action::Command(OperatorCommand::Format { format: FORMAT });
    let mut log = vec![first, entry(1, enroll(enrollment())), entry(2, format)];
    let mut model = State::default();
    rules::apply(&mut model, proposal(&log[1]));
    rules::apply(&mut model, proposal(&log[2]));

    let disk = MemoryDisk::new();
    let mut stored = disk.open_store().unwrap();
    let mut replica = StateMachine::open(stored.clone()).unwrap();
    let mut late = StateMachine::open(MemoryDisk::new().open_store().unwrap()).unwrap();

    for (step, disruption) in steps {
        let generation = model.keys.get(&hash()).map_or(0, |key| key.generation);
        if let Some(action) = action_for(&step, generation, &log[1..]) {
            log.push(entry(u64::try_from(log.len()).unwrap(), action));
            rules::apply(&mut model, proposal(log.last().unwrap()));
        }

        let committed = stored.durable().committed;
        let next = |last: Option<LogId>| usize::try_from(last.next_index()).unwrap();
        let new = log[next(stored.durable().last)..].to_vec();
        stored
            .append(new, IOFlushed::noop())
            .now_or_never()
            .unwrap()
            .unwrap();

        match disruption {
            Disruption::None => {}
            Disruption::Killed | Disruption::PowerCut => {
                match disruption {
                    Disruption::PowerCut => disk.power_cut(0),
                    Disruption::None | Disruption::Killed | Disruption::Snapshot => disk.crash(),
                }
                stored = disk.open_store().unwrap();
                replica = StateMachine::open(stored.clone()).unwrap();
                assert_eq!(replica.reader().state().applied(), committed);
                assert_eq!(
                    replica
                        .reader()
                        .state_including_uncommitted(&stored)
                        .unwrap()
                        .0,
                    model
                );
                let levels = replica
                    .reader()
                    .state()
                    .granted_levels(hash(), CHAIN, Kind::Block);
                assert_eq!(levels, [], "replayed grants must not count as recent");
            }
            Disruption::Snapshot => {
                let (meta, bytes) = snapshot(&mut replica);
                install(&mut late, &meta, &bytes).unwrap();
                assert_eq!(*late.reader().state(), *replica.reader().state());
            }
        }

        let last = log.last().map(|entry| entry.log_id);
        stored.save_committed(last).now_or_never().unwrap().unwrap();
        let done = next(replica.reader().state().applied());
        apply(&mut replica, &log[done..]).unwrap();
        assert_eq!(*replica.reader().state(), model);
    }
}

fn proposal(entry: &Entry) -> &Proposal {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal,
        EntryPayload::Blank | EntryPayload::Membership(_) => panic!("not a proposal: {entry:?}"),
    }
}

fn action_for(step: &Step, generation: u64, log: &[Entry]) -> Option<Action> {
    match step {
        Step::Ask(action) => Some(action.clone()),
        Step::Finish { skip, noise } => {
            let advance = log
                .iter()
                .rev()
                .filter_map(|entry| proposal(entry).action.advance())
                .nth(*skip)?
                .clone();
            let signature = signature(*noise);
            Some(Action::Record(rules::command::Record {
                advance,
                signature,
            }))
        }
        Step::Command {
            stale,
            what: command,
        } => Some(Action::Command(
            command.at(generation.saturating_sub(u64::from(*stale))),
        )),
        Step::Pass { .. } => None,
    }
}

#[test]
fn an_entry_of_a_later_format_stops_the_node_r36() {
    let mut machine = machine_with(vec![enroll(enrollment())]);
    let format = FORMAT + 1;
    let later = entry(2, Action::Command(OperatorCommand::Format { format }));
    let after = entry(3, Action::Advance(block(level_round(5, 0), message(1))));

    let error = apply(&mut machine, &[later, after])
        .unwrap_err()
        .to_string();
    let expected = format!("activates format {format}, but this version reads up to {FORMAT}");
    assert!(error.contains(&expected), "{error}");
    assert_eq!(applied(&machine), 1);
}
