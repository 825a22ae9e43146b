//! Tests how the state machine stores lost clusters.

use super::*;
use crate::requests::lost_clusters::{ID, knows, lost_cluster, remember};
use crate::requests::{OTHER_CHAIN, level, listed};

/// This also pins the encoding of the row (R34).
#[test]
fn a_snapshot_preserves_lost_cluster_records() {
    let actions = |lost| {
        let format = Action::Command(OperatorCommand::Format { format: 2 });
        vec![format, Action::Command(remember(lost))]
    };

    let mut machine = machine_with(actions(lost_cluster()));
    let (meta, bytes) = snapshot(&mut machine);
    let rows = rows(&mut machine);
    let name = [b"l".as_slice(), &ID.0].concat();
    let (_, row) = rows.into_iter().find(|(key, _)| *key == name).unwrap();
    assert_eq!(hex::encode(row), ROW);

    let mut ahead = machine_with(actions(knows(1, true, 6)));
    let refused = install(&mut ahead, &meta, &bytes).unwrap_err().to_string();
    assert!(refused.contains("lacks information"), "{refused}");

    let mut behind = machine_with(vec![]);
    install(&mut behind, &meta, &bytes).unwrap();
    let state = behind.reader().state().clone();
    assert_eq!(state.lost_clusters[&ID], lost_cluster());
}

/// The frame header, one node with its address and key, and one fencing order with its key and
/// signature.
const ROW: &str = concat!(
    "01bae2a6ce",
    "0101076e313a37313031010101010101010101010101010101010101010101010101010101010101010100",
    "01150002298c03ed7d454a101eb7022bc95f7e5f41ac78",
    "4100",
    "0606060606060606060606060606060606060606060606060606060606060606",
    "0606060606060606060606060606060606060606060606060606060606060606",
);

/// The state hash is an XOR of rows, so a row that is counted once per chain would cancel itself
/// out.
#[test]
fn the_state_hash_matches_a_snapshot_after_closing_levels_on_two_chains() {
    let mut enrollment = enrollment();
    enrollment.policy.chains = listed(&[(CHAIN, 1), (OTHER_CHAIN, 1)]);
    let signed = vec![(hash(), CHAIN, level(9)), (hash(), OTHER_CHAIN, level(9))];
    let mut original = machine_with(vec![
        Action::Command(OperatorCommand::Format { format: 2 }),
        enroll(enrollment),
        Action::Command(OperatorCommand::LostCluster {
            id: ID,
            add: Box::new(lost_cluster()),
            signed,
        }),
    ]);

    let (meta, bytes) = snapshot(&mut original);
    let mut restored = machine_with(Vec::new());
    install(&mut restored, &meta, &bytes).unwrap();
    assert_eq!(*restored.reader().state(), *original.reader().state());
    assert_eq!(
        restored.reader().state().hash(),
        original.reader().state().hash()
    );
}
