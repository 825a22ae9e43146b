//! Tests how snapshots store the records of bakers that share a key.

use super::*;
use crate::requests::bakers::{authorize, request};

/// Returns a state machine that has handled `requests` for a key with the bakers A and B.
fn machine_with_two_bakers(requests: &[&str]) -> StateMachine {
    let commands = [
        OperatorCommand::Format { format: 3 },
        OperatorCommand::Enroll(Box::new(enrollment())),
        OperatorCommand::Edit {
            key: hash(),
            generation: 1,
            edit: Box::new(authorize("AB")),
        },
    ];

    let mut actions = Vec::from(commands.map(Action::Command));
    actions.extend(requests.iter().copied().map(request));
    machine_with(actions)
}

#[test]
fn a_snapshot_preserves_baker_records_and_their_encoding_r34() {
    let mut both = machine_with_two_bakers(&["A att 1.0 X", "B att 1.0 X", "B pre 1.1 Y"]);
    let (meta, bytes) = snapshot(&mut both);
    let mut new = machine_with(Vec::new());
    install(&mut new, &meta, &bytes).unwrap();
    assert_eq!(*new.reader().state(), *both.reader().state());
    assert_eq!(
        new.reader().state().hash_at(6).unwrap(),
        both.reader().state().hash_at(6).unwrap()
    );

    let mut baker_rows = rows(&mut both);
    baker_rows.retain(|(name, _)| name[0] == b'r');
    assert_eq!(hex_dump(&baker_rows), include_str!("../golden_bakers.txt"));

    let (meta, bytes) = snapshot(&mut machine_with_two_bakers(&["A att 1.0 X"]));
    let error = install(&mut both, &meta, &bytes).unwrap_err().to_string();
    assert!(error.contains("lacks signatures that baker"), "{error}");
}
