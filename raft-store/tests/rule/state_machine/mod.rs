//! Tests the state machine: after a restart, a power cut or a snapshot the state is what the rule
//! made, and a state that cannot be read stops the node.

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
use rules::command::{Action, Advance, Enrollment, FORMAT, OperatorCommand, Proposal};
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

/// Returns a log id of term 1.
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
    futures_util::FutureExt::now_or_never(machine.apply(stream::iter(entries.collect::<Vec<_>>())))
        .expect("applying waits for nothing")
}

/// Returns a state machine on a new disk that has applied `actions` from index 1 on.
pub(crate) fn machine_with(actions: Vec<Action>) -> (MemoryDisk, StateMachine) {
    let disk = MemoryDisk::new();
    let mut machine = StateMachine::open(disk.open_store().unwrap()).unwrap();
    let entries: Vec<_> = (1..)
        .zip(actions)
        .map(|(index, action)| entry(index, action))
        .collect();
    apply(&mut machine, &entries).unwrap();
    (disk, machine)
}

pub(crate) fn snapshot(machine: &mut StateMachine) -> (SnapshotMeta, Vec<u8>) {
    let built = async { machine.get_snapshot_builder().await.build_snapshot().await };
    let snapshot = futures_util::FutureExt::now_or_never(built)
        .unwrap()
        .unwrap();
    (snapshot.meta, snapshot.snapshot)
}

/// Returns the rows in a snapshot of the state: after its head and its last entry, one frame each.
pub(crate) fn rows(machine: &mut StateMachine) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (_, bytes) = snapshot(machine);
    let (mut rest, mut frames) = (&bytes[38..], Vec::new());
    while let Some((length, after)) = rest.split_first_chunk() {
        let (frame, after) = after.split_at(u32::from_le_bytes(*length).try_into().unwrap());
        frames.push(frame);
        rest = after;
    }
    let rows = frames[1..]
        .iter()
        .map(|frame| codec::decode(frame).unwrap());
    rows.map(|(name, value): (ByteBuf, ByteBuf)| (name.into_vec(), value.into_vec()))
        .collect()
}

pub(crate) fn install(
    machine: &mut StateMachine,
    meta: &SnapshotMeta,
    bytes: &[u8],
) -> io::Result<()> {
    futures_util::FutureExt::now_or_never(machine.install_snapshot(meta, bytes.to_vec())).unwrap()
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

    /// R2, R34: every replica has the state that the rule makes from the log, also after kills,
    /// lost connections and snapshots.
    #[test]
    fn every_replica_has_the_state_that_follows_from_the_log(
        steps in prop::collection::vec((step(), disruption()), 1..60),
    ) {
        let first = Entry { log_id: log_id(0), payload: EntryPayload::Blank };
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
            stored.append(new, IOFlushed::noop()).now_or_never().unwrap().unwrap();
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
                    assert_eq!(replica.reader().with_whole_log(&stored).unwrap().0, model);
                    let levels = replica.reader().state().granted_levels(hash(), CHAIN, Kind::Block);
                    assert_eq!(levels, [], "they would count as signed today");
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
            let advances = log
                .iter()
                .filter_map(|entry| proposal(entry).action.advance().cloned());
            let advances: Vec<Advance> = advances.collect();
            let advance = advances
                .len()
                .checked_sub(1 + skip)
                .map(|log_id| advances[log_id].clone())?;
            let signature = signature(*noise);
            Some(Action::Record(rules::command::Record {
                advance,
                signature,
            }))
        }
        Step::Command { stale, what } => Some(Action::Command(
            what.at(generation.saturating_sub(u64::from(*stale))),
        )),
        Step::Pass { .. } => None,
    }
}

#[test]
fn an_entry_of_a_later_format_stops_the_node_r36() {
    let (_, mut machine) = machine_with(vec![enroll(enrollment())]);
    let format = FORMAT + 1;
    let later = entry(2, Action::Command(OperatorCommand::Format { format }));
    let after = entry(3, Action::Advance(block(level_round(5, 0), message(1))));
    let error = apply(&mut machine, &[later, after])
        .unwrap_err()
        .to_string();
    let expected = format!("allows format {format}, and this version reads up to {FORMAT}");
    assert!(error.contains(&expected), "{error}");
    assert_eq!(applied(&machine), 1);
}
