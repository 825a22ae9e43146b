//! Pins the encoding of proposals, which must not change because existing logs contain them.

use std::collections::BTreeSet;

use raft_store::codec;
use rules::command::{
    Action, Edit, Enrollment, FORMAT, OperatorCommand, PermitRequest, PermitSubject, Proposal,
    Record,
};
use rules::member::{Fingerprint, Member};
use rules::state::{Chains, KeyRole, SignatureMode, WatermarkState};
use rules::{ClusterId, NodeId};
use tezos::{Ballot, Kind, Level, OperationName};

use crate::requests::bakers::baker;
use crate::requests::lost_clusters::lost_cluster;
use crate::requests::{
    CHAIN, block, enrollment, hash, import, key, level, level_round, message, signature,
};

/// Returns the actions in `golden.txt`, with their labels.
pub(crate) fn golden_actions() -> Vec<(&'static str, Action)> {
    let key_hash = hash();
    let generation = 300;
    let permit = |subject| PermitRequest {
        key: key_hash,
        digest: message(4),
        subject,
    };
    let edit = Box::new(Edit {
        role: Some(KeyRole::Consensus),
        signatures: Some(SignatureMode::Deterministic),
        kinds: Some([Kind::Block].into()),
        operations: Some([OperationName::Ballot].into()),
        ballots: Some([Ballot::Pass].into()),
        chains: Some(Chains::Any {
            first_level: Level::MAX,
        }),
        authorized_keys: Some(vec![key()]),
    });
    let enroll = Enrollment {
        imports: vec![import(7, Some(2)), import(9, None)],
        ..enrollment()
    };
    let advance = block(level_round(1_000_000, 2), message(3));

    vec![
        ("advance", Action::Advance(advance.clone())),
        (
            "record",
            Action::Record(Record {
                advance: advance.clone(),
                signature: signature(5),
            }),
        ),
        (
            "permit operation",
            Action::Permit(permit(PermitSubject::Operation {
                names: BTreeSet::from([OperationName::Reveal, OperationName::Ballot]),
                ballots: BTreeSet::from([Ballot::Yay]),
            })),
        ),
        (
            "permit possession",
            Action::Permit(permit(PermitSubject::Possession)),
        ),
        (
            "enroll",
            Action::Command(OperatorCommand::Enroll(Box::new(enroll))),
        ),
        (
            "edit",
            Action::Command(OperatorCommand::Edit {
                key: key_hash,
                generation,
                edit,
            }),
        ),
        (
            "disable",
            Action::Command(OperatorCommand::Disable {
                key: key_hash,
                generation,
            }),
        ),
        (
            "enable",
            Action::Command(OperatorCommand::Enable {
                key: key_hash,
                generation,
            }),
        ),
        (
            "raise",
            Action::Command(OperatorCommand::RaiseWatermark {
                key: key_hash,
                generation,
                chain: CHAIN,
                kind: Some(Kind::Attestation),
                level: level(8),
            }),
        ),
        (
            "format",
            Action::Command(OperatorCommand::Format { format: 2 }),
        ),
        (
            "change nodes",
            Action::Command(OperatorCommand::ChangeNodes {
                join: vec![Member {
                    address: "n4:7101".parse().unwrap(),
                    fingerprint: Fingerprint([4; 32]),
                }],
                leave: BTreeSet::from([NodeId(3)]),
            }),
        ),
        (
            "backed up",
            Action::Command(OperatorCommand::BackedUp { entry: 300 }),
        ),
        (
            "lost cluster",
            Action::Command(OperatorCommand::LostCluster {
                id: ClusterId([7; 16]),
                add: Box::new(lost_cluster()),
                signed: vec![(key_hash, CHAIN, level(9))],
            }),
        ),
        (
            "advance for",
            Action::AdvanceFor {
                baker: baker('A').hash(),
                advance,
            },
        ),
    ]
}

/// A new log format can add golden lines, but must never change the existing ones.
#[test]
fn the_bytes_of_a_proposal_never_change_r34() {
    let golden = include_str!("golden.txt");
    let mut found = String::new();
    for (name, action) in golden_actions() {
        let proposal = Proposal {
            at_s: 1_700_000_000,
            action,
        };
        let bytes = codec::encode(&proposal).unwrap();
        found.push_str(&format!("{name}: {}\n", hex::encode(&bytes)));
        assert_eq!(codec::decode::<Proposal>(&bytes).unwrap(), proposal);
    }

    assert_eq!(found, golden);
}

#[test]
fn a_proposal_of_a_later_format_is_refused_r36() {
    let action = Action::Command(OperatorCommand::Format { format: 1 });
    for format in [0, FORMAT + 1] {
        let bytes = codec::encode(&(format, 1_700_000_000u64, &action)).unwrap();
        let error = codec::decode::<Proposal>(&bytes).unwrap_err().to_string();
        let expected =
            format!("the proposal has format {format}, and this version reads up to {FORMAT}");
        assert!(error.contains(&expected), "{error}");
    }
}

#[test]
fn commands_and_outcomes_can_be_written_as_json() {
    use rules::command::{ApplyOutcome, Refusal};

    for (_, action) in golden_actions() {
        let text = serde_json::to_string(&action).unwrap();
        assert_eq!(
            serde_json::from_str::<Action>(&text).unwrap(),
            action,
            "{text}"
        );
    }

    let answer = ApplyOutcome::Refused(Refusal::BelowWatermark {
        requested: level_round(1, 2),
        watermark: level_round(3, 4),
    });
    let text = serde_json::to_string(&answer).unwrap();
    assert_eq!(
        serde_json::from_str::<ApplyOutcome>(&text).unwrap(),
        answer,
        "{text}"
    );
}

#[test]
fn the_bytes_of_format_4_never_change_r34() {
    let proposal = |baker| {
        let advance = block(level_round(1_000_000, 2), message(3));
        codec::encode(&Proposal {
            at_s: 1_700_000_000,
            action: Action::AdvanceDeterministic { baker, advance },
        })
    };
    let encoded = [
        proposal(None),
        proposal(Some(baker('A').hash())),
        codec::encode(&SignatureMode::Auto),
        codec::encode(&WatermarkState::GrantedDeterministic { digest: message(3) }),
    ];

    let lines = encoded.map(|bytes| hex::encode(bytes.unwrap()) + "\n");
    assert_eq!(lines.concat(), include_str!("golden-format-4.txt"));
}
