//! Checks that the checker can parse the events in a node's audit file (R46).
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fmt::Debug;

use checker::history::{Entry, Event, HighWatermark, Kind};
use node::run::audit::AuditFile;
use raft_store::audit::{AuditEvent, AuditSink as _, AuditedWatermark};
use raft_store::types::EntryId;
use rules::NodeId;
use rules::member::Fingerprint;
use tezos::{
    ChainId, Curve, Digest, Level, LevelRound, PublicKeyHash, Round, SecretKey, Signature,
};

const NODE: u64 = 3;
const CHAIN: ChainId = ChainId([0x7a, 0x06, 0xa7, 0x70]);
const MESSAGE: &[u8] = &[0x13, 0xab];

/// An audit event, and what the checker must parse it as.
struct Example<'a> {
    event: AuditEvent<'a>,
    expected: Event,
}

/// The key and signature that all examples use.
struct Fixture {
    key: PublicKeyHash,
    signature: Signature,
}

fn fixture() -> Fixture {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    Fixture {
        key: secret.public_key().hash(),
        signature: secret.sign(MESSAGE),
    }
}

const NODE_ENTRY: EntryId = EntryId { term: 2, index: 9 };
const CHECKER_ENTRY: Entry = Entry { term: 2, index: 9 };

fn examples(fixture: &Fixture) -> Vec<Example<'_>> {
    let node = NODE;
    let key = fixture.key.to_string();
    let bytes = hex::encode(MESSAGE);
    let text = fixture.signature.to_string();

    let watermark = |digest: String| HighWatermark {
        key: key.clone(),
        chain: CHAIN.to_string(),
        kind: Kind::Attestation,
        level: 70,
        round: 0,
        digest,
    };
    let audited = |digest| {
        let level_round = LevelRound::new(Level::new(70).unwrap(), Round::ZERO);
        AuditedWatermark::new(
            (fixture.key, CHAIN, tezos::Kind::Attestation),
            level_round,
            digest,
        )
    };
    let digest = Digest::of(MESSAGE);
    let applied = |digest| AuditEvent::Applied {
        entry: NODE_ENTRY,
        watermark: audited(digest),
        recorded: None,
    };

    let released = |entry: Option<EntryId>| AuditEvent::Released {
        entry,
        key: fixture.key,
        bytes: MESSAGE,
        signature: &fixture.signature,
        replayed: entry.is_none(),
        decided: NODE_ENTRY,
        forwarded_by: None,
    };
    let expected_released = |entry| Event::Released {
        node,
        entry,
        key: key.clone(),
        bytes: bytes.clone(),
        signature: text.clone(),
    };

    let term = 4;
    let candidate = 1;
    let counter = 12;
    let entry = CHECKER_ENTRY;
    let rows = [
        (AuditEvent::Boot { counter }, Event::Boot { node, counter }),
        (
            AuditEvent::Vote {
                term,
                candidate: NodeId(candidate),
            },
            Event::Vote {
                node,
                term,
                candidate,
            },
        ),
        (
            AuditEvent::BecameLeader { term },
            Event::BecameLeader { node, term },
        ),
        (
            AuditEvent::Durable {
                entry: NODE_ENTRY,
                watermark: Some(audited(Some(digest))),
            },
            Event::Durable {
                node,
                entry,
                watermark: Some(watermark(digest.to_string())),
            },
        ),
        (
            AuditEvent::Durable {
                entry: NODE_ENTRY,
                watermark: None,
            },
            Event::Durable {
                node,
                entry,
                watermark: None,
            },
        ),
        (
            AuditEvent::Truncated { from: 5 },
            Event::Truncated { node, from: 5 },
        ),
        (
            applied(Some(digest)),
            Event::Applied {
                node,
                entry,
                watermark: watermark(digest.to_string()),
            },
        ),
        (
            applied(None),
            Event::Applied {
                node,
                entry,
                watermark: watermark(String::new()),
            },
        ),
        (
            AuditEvent::Membership {
                entry: NODE_ENTRY,
                voters: vec![[1, 2, 3].map(NodeId).into(), [1, 2, 4].map(NodeId).into()],
                keys: (1..=4)
                    .map(|id: u8| (NodeId(id.into()), Fingerprint([id; 32])))
                    .collect(),
            },
            Event::Membership {
                node,
                entry,
                voters: vec![vec![1, 2, 3], vec![1, 2, 4]],
                keys: (1..=4)
                    .map(|id: u8| (id.into(), Fingerprint([id; 32]).to_string()))
                    .collect(),
            },
        ),
        (
            AuditEvent::Signed {
                key: fixture.key,
                bytes: MESSAGE,
                signature: &fixture.signature,
            },
            Event::Signed {
                node,
                key: key.clone(),
                bytes: bytes.clone(),
                signature: text.clone(),
            },
        ),
        (released(Some(NODE_ENTRY)), expected_released(Some(entry))),
        (released(None), expected_released(None)),
        (
            AuditEvent::Proved {
                entry: NODE_ENTRY,
                key: fixture.key,
                signature: &fixture.signature,
                forwarded_by: None,
            },
            Event::Proved {
                node,
                key: key.clone(),
                entry,
            },
        ),
        (
            AuditEvent::Refused {
                entry: None,
                key: fixture.key,
                bytes: MESSAGE,
                reason: "disabled",
                asked: None,
                forwarded_by: Some(NodeId(1)),
            },
            Event::Refused {
                node,
                entry: None,
                key: key.clone(),
                bytes: bytes.clone(),
                reason: "disabled".to_owned(),
            },
        ),
    ];

    rows.map(|(event, expected)| Example { event, expected })
        .into()
}

/// Compares item by item, so that a failure shows only the one that differs.
fn assert_same_items<T: Debug + PartialEq>(found: &[T], expected: &[T]) {
    for (found, expected) in found.iter().zip(expected) {
        assert_eq!(found, expected);
    }
    assert_eq!(found.len(), expected.len());
}

#[test]
fn the_checker_reads_every_line_of_an_audit_file_r46() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.jsonl");
    let fixture = fixture();
    let audit = AuditFile::open(&path).unwrap();

    for example in examples(&fixture) {
        audit.emit(NodeId(NODE), example.event);
    }
    let lines = checker::read_file(&path).unwrap();

    let events: Vec<Event> = lines.iter().map(|line| line.event.clone()).collect();
    let expected: Vec<Event> = examples(&fixture)
        .into_iter()
        .map(|example| example.expected)
        .collect();
    assert_same_items(&events, &expected);
    assert!(
        lines.is_sorted_by_key(|line| line.at_us),
        "timestamps are out of order"
    );
}
