//! Tests that committing a command gives the same result as calling the pure rules.
//!
//! The state machine only reports outcomes to openraft, so this runs a single-node cluster.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use openraft::alias::SnapshotOf;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{Config, OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2};
use raft_store::codec;
use raft_store::memory::MemoryDisk;
use raft_store::state_machine::StateMachine;
use raft_store::types::{Types, Vote};
use rules::NodeId;
use rules::command::{
    Action, ApplyOutcome, FORMAT, OperatorCommand, PermitRequest, PermitSubject, Proposal, Record,
};
use rules::member::{Fingerprint, Member};
use rules::state::State;
use tezos::OperationName;

use crate::golden::golden_actions;
use crate::requests::bakers::{authorize, baker, request};
use crate::requests::lost_clusters::{ID, lost_cluster};
use crate::requests::{CHAIN, block, enrollment, hash, level, level_round, message, signature};
use crate::state_machine::{install, machine_with, snapshot};

/// Returns every kind of action, in an order in which the rules accept them all.
fn accepted_actions() -> Vec<Action> {
    let key = hash();
    let mut enrollment = enrollment();
    enrollment.policy.operations = [OperationName::Reveal].into();
    let reveal = PermitSubject::Operation {
        names: [OperationName::Reveal].into(),
        ballots: [].into(),
    };
    let advance = block(level_round(5, 0), message(1));
    let join = [2, 3].map(|byte| Member {
        fingerprint: Fingerprint([byte; 32]),
        ..Member::default()
    });

    vec![
        Action::Command(OperatorCommand::Format { format: FORMAT }),
        Action::Command(OperatorCommand::Enroll(Box::new(enrollment))),
        Action::Advance(advance.clone()),
        Action::Record(Record {
            advance: advance.clone(),
            signature: signature(1),
        }),
        Action::Advance(advance),
        Action::Permit(PermitRequest {
            key,
            digest: message(2),
            subject: reveal,
        }),
        Action::Command(OperatorCommand::Disable { key, generation: 1 }),
        Action::Command(OperatorCommand::Enable { key, generation: 2 }),
        Action::Command(OperatorCommand::Edit {
            key,
            generation: 3,
            edit: Box::new(authorize("AB")),
        }),
        request("A att 6.0 X"),
        Action::AdvanceDeterministic {
            baker: Some(baker('A').hash()),
            advance: block(level_round(7, 0), message(1)),
        },
        Action::Command(OperatorCommand::RaiseWatermark {
            key,
            generation: 4,
            chain: CHAIN,
            kind: None,
            level: level(8),
        }),
        Action::Command(OperatorCommand::ChangeNodes {
            join: join.into(),
            leave: [].into(),
        }),
        Action::Command(OperatorCommand::BackedUp { entry: 7 }),
        Action::Command(OperatorCommand::LostCluster {
            id: ID,
            add: Box::new(lost_cluster()),
            signed: vec![(key, CHAIN, level(9))],
        }),
    ]
}

fn is_same_kind(left: &Action, right: &Action) -> bool {
    match (left, right) {
        (Action::Command(left), Action::Command(right)) => {
            discriminant(left) == discriminant(right)
        }
        _ => discriminant(left) == discriminant(right),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_command_has_the_same_outcome_and_state_as_in_the_pure_rules() {
    let mut actions = accepted_actions();
    let accepted = actions.len();
    // Most of the golden proposals don't fit this state, so they cover refusals.
    for (name, golden) in golden_actions() {
        assert!(
            actions[..accepted]
                .iter()
                .any(|action| is_same_kind(action, &golden)),
            "add {name} to accepted_actions"
        );
        actions.push(golden);
    }

    let log = MemoryDisk::new().open_store().unwrap();
    let machine = StateMachine::open(log.clone()).unwrap();
    let reader = machine.reader();
    let members = BTreeMap::from([(NodeId(1), Member::default())]);
    let raft = Raft::new(
        NodeId(1),
        Arc::new(Config::default()),
        NoPeers,
        log,
        machine,
    )
    .await
    .unwrap();
    raft.initialize(members.clone()).await.unwrap();
    raft.wait(Some(Duration::from_mins(1)))
        .applied_index_at_least(Some(1), "the election")
        .await
        .unwrap();

    let mut state = State::default();
    rules::apply_membership(&mut state, &[[NodeId(1)].into()], &members);
    for (position, (at_s, action)) in (1_700_000_000..).zip(actions).enumerate() {
        let proposal = Proposal { at_s, action };
        let expected = rules::apply(&mut state, &proposal);
        if position < accepted {
            assert!(
                !matches!(expected, ApplyOutcome::Refused(_)),
                "{proposal}: {expected:?}"
            );
        }

        let decoded: Proposal = codec::decode(&codec::encode(&proposal).unwrap()).unwrap();
        let response = raft.client_write(decoded).await.unwrap();
        let outcome: ApplyOutcome = codec::decode(&codec::encode(&response.data).unwrap()).unwrap();
        assert_eq!(outcome, expected, "{proposal}");
        assert_eq!(*reader.state(), state, "{proposal}");
    }
    raft.shutdown().await.unwrap();
}

#[test]
fn a_snapshot_restores_the_state_and_its_hash_after_every_kind_of_command() {
    let mut actions = Vec::new();
    for action in accepted_actions() {
        actions.push(action.clone());
        let mut original = machine_with(actions.clone());
        let (meta, bytes) = snapshot(&mut original);
        let mut restored = machine_with(Vec::new());
        install(&mut restored, &meta, &bytes).unwrap();

        assert_eq!(
            *restored.reader().state(),
            *original.reader().state(),
            "{action:?}"
        );
        assert_eq!(
            restored.reader().state().hash(),
            original.reader().state().hash(),
            "{action:?}"
        );
    }
}

/// The network of a single-node cluster, which never sends anything.
struct NoPeers;

impl RaftNetworkFactory<Types> for NoPeers {
    type Network = Self;

    async fn new_client(&mut self, _: NodeId, _: &Member) -> Self {
        Self
    }
}

impl RaftNetworkV2<Types> for NoPeers {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        unreachable!()
    }

    async fn vote(
        &mut self,
        _: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        unreachable!()
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: SnapshotOf<Types, Vec<u8>>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!()
    }
}
