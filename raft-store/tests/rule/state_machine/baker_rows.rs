//! Tests how snapshots store the records of bakers that share a key.

use super::*;
use crate::requests::bakers::{authorize, request};

#[test]
fn a_snapshot_preserves_baker_records_and_their_encoding_r34() {
    let machine = |steps: &[&str]| {
        let commands = [
            OperatorCommand::Format { format: 3 },
            OperatorCommand::Enroll(Box::new(enrollment())),
            OperatorCommand::Edit {
                key: hash(),
                generation: 1,
                edit: Box::new(authorize("AB")),
            },
        ];
        machine_with(
            commands
                .map(Action::Command)
                .into_iter()
                .chain(steps.iter().copied().map(request))
                .collect(),
        )
        .1
    };
    let mut both = machine(&["A att 1.0 X", "B att 1.0 X", "B pre 1.1 Y"]);
    let (meta, bytes) = snapshot(&mut both);
    let mut new = machine_with(Vec::new()).1;
    install(&mut new, &meta, &bytes).unwrap();
    assert_eq!(*new.reader().state(), *both.reader().state());
    assert_eq!(
        new.reader().state().hash_at(6).unwrap(),
        both.reader().state().hash_at(6).unwrap()
    );

    let found = rows(&mut both)
        .into_iter()
        .filter(|(name, _)| name[0] == b'r');
    let found = Vec::from_iter(
        found.map(|(name, value)| format!("{}: {}\n", hex::encode(name), hex::encode(value))),
    );
    assert_eq!(found.concat(), include_str!("../golden_bakers.txt"));

    let (meta, bytes) = snapshot(&mut machine(&["A att 1.0 X"]));
    assert!(
        install(&mut both, &meta, &bytes)
            .unwrap_err()
            .to_string()
            .contains("has forgotten what baker")
    );
}
