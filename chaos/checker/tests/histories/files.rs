//! Tests for parsing history files and audit files.

use std::error::Error as _;
use std::io::Write as _;

use checker::history::{Action, Entry, Event, Line, OperatorReply};
use checker::{ReadError, read, read_file};

use crate::baker::{Baker, Message};
use crate::builder::HistoryBuilder;

/// Returns a history with a wide range of events. It doesn't have to satisfy the invariants.
fn sample_history() -> Vec<Line> {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    history.heal();

    let baker = Baker::tz1(2);
    let closed = vec![Message::attestation(3, 1).closed(&baker)];
    let key = baker.address.clone();
    let bytes = "0312".to_owned();
    let actions = [
        Action::Enroll(baker.enrollment(3, closed)),
        Action::Disable { key: key.clone() },
        Action::Enable { key: key.clone() },
        Action::Raise {
            key: key.clone(),
            chain: "NetX".to_owned(),
            level: 4,
        },
    ];
    let replies = [
        OperatorReply::Committed,
        OperatorReply::Drained,
        OperatorReply::Refused,
        OperatorReply::Unknown,
    ];
    for (action, reply) in actions.into_iter().zip(replies) {
        let command = history.command(action);
        history.replied(command, reply);
    }

    let node = 2;
    let entry = Entry { term: 1, index: 5 };
    let term = 3;
    let candidate = 1;
    let reason = "below_watermark".to_owned();
    for event in [
        Event::Ended {
            node,
            code: Some(74),
        },
        Event::Ended { node, code: None },
        Event::VoteDurable {
            node,
            term,
            candidate,
        },
        Event::SnapshotDurable { node, upto: entry },
        Event::Truncated { node, from: 4 },
        Event::OtherDisk { node },
        Event::Refused {
            node,
            entry: Some(entry),
            key: key.clone(),
            bytes,
            reason,
        },
        Event::Proved { node, key, entry },
        Event::Fault {
            fault: 1,
            name: "pause".to_owned(),
            nodes: vec![1, 2],
            proof: "state T in /proc".to_owned(),
        },
        Event::FaultEnded { fault: 1 },
        Event::Decided { command: 1, entry },
    ] {
        history.push(event);
    }
    history.lines
}

#[test]
fn every_event_survives_encoding_and_decoding() {
    let lines = sample_history();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for line in &lines {
        writeln!(file, "{}", serde_json::to_string(line).unwrap()).unwrap();
    }

    assert_eq!(read_file(file.path()).unwrap(), lines);
}

#[test]
fn additional_fields_of_audit_files_are_ignored() {
    let text =
        r#"{"at_us":5,"event":"became_leader","node":1,"term":2,"time":"2026-11-21T11:00:00Z"}"#;
    let event = Event::BecameLeader { node: 1, term: 2 };

    assert_eq!(read(text.as_bytes()).unwrap(), [Line { at_us: 5, event }]);

    for text in [
        r#"{"at_us":7,"event":"applied","node":2,"entry":{"term":3,"index":9},"watermark":{"key":"tz1","chain":"Net","kind":"block","level":5,"round":0,"digest":"aa"},"recorded":null,"time":""}"#,
        r#"{"at_us":8,"event":"released","node":2,"entry":null,"key":"tz1","bytes":"12","signature":"sig","replayed":true,"decided":{"term":3,"index":9},"forwarded_by":3,"time":""}"#,
        r#"{"at_us":9,"event":"proved","node":2,"entry":{"term":3,"index":9},"key":"tz4","signature":"sig","forwarded_by":null,"time":""}"#,
        r#"{"at_us":9,"event":"refused","node":2,"entry":null,"key":"tz1","bytes":"12","reason":"below","asked":{"level":4},"forwarded_by":null,"time":""}"#,
    ] {
        assert_eq!(read(text.as_bytes()).unwrap().len(), 1);
    }
}

#[test]
fn unknown_and_missing_fields_are_errors() {
    for (invalid, expected) in [
        (
            r#"{"at_us":5,"zzz":4,"event":"became_leader","node":1,"term":2}"#,
            "unknown field `zzz`",
        ),
        (
            r#"{"at_us":5,"event":"became_leader","node":1,"term":2,"recorded":null}"#,
            "unknown field `recorded`",
        ),
        (
            r#"{"at_us":5,"event":"truncated","node":1,"from":2,"form":1}"#,
            "unknown field `form`",
        ),
        (
            r#"{"at_us":5,"event":"snapshot_durable","node":1,"upto":{"term":1,"index":2,"idx":3}}"#,
            "unknown field `idx`",
        ),
        (
            r#"{"at_us":5,"event":"state","node":1,"watermarks":[{"key":"tz1","chain":"Net","kind":"block","level":5,"round":0,"digest":"aa","slot":1}]}"#,
            "unknown field `slot`",
        ),
        (
            r#"{"at_us":5,"event":"released","node":1,"key":"tz1","bytes":"12","signature":"sig"}"#,
            "missing field `entry`",
        ),
        (
            r#"{"at_us":5,"event":"durable","node":1,"entry":{"term":1,"index":2}}"#,
            "missing field `watermark`",
        ),
    ] {
        let error = read(invalid.as_bytes()).unwrap_err();
        let source = error.source().unwrap().to_string();

        assert!(source.contains(expected), "{source}");
    }
}

#[test]
fn an_invalid_line_is_an_error_with_its_number() {
    let valid = r#"{"at_us":5,"event":"became_leader","node":1,"term":2}"#;
    for (invalid, expected) in [
        ("{\"at_us\":5,\"event\":\"became", "EOF"),
        (
            r#"{"at_us":5,"event":"dances"}"#,
            "unknown variant `dances`",
        ),
        (
            r#"{"at_us":5,"event":"became_leader","node":1}"#,
            "missing field `term`",
        ),
        (
            r#"{"event":"became_leader","node":1,"term":2}"#,
            "missing field `at_us`",
        ),
    ] {
        let text = format!("{valid}\n\n{invalid}\n{valid}\n");
        let error = read(text.as_bytes()).unwrap_err();

        std::assert_matches!(error, ReadError::Event { line: 3, .. });
        assert!(error.to_string().contains("line 3"), "{error}");
        assert!(
            error.source().unwrap().to_string().contains(expected),
            "{error:?}"
        );
    }
}

#[test]
fn the_error_names_a_missing_file() {
    let directory = tempfile::tempdir().unwrap();
    let error = read_file(&directory.path().join("run.jsonl")).unwrap_err();
    assert!(error.to_string().contains("run.jsonl"), "{error}");
}
