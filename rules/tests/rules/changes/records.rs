//! Stop records that are ahead of their key, as they are after the cluster has lost history.

use rules::change::{Sighting, Stop, StopRecord};
use rules::command::OperatorCommand;
use tezos::Kind;

use super::boundaries::{alarm, disable, disabled_by, enable};
use super::examples::cluster_on;
use crate::requests::{CHAIN, Cluster, hash, level_round, listed};

/// Commits and records a command, and returns why the key is then disabled.
fn run(
    cluster: &mut Cluster,
    record: &mut StopRecord,
    command: fn(u64) -> OperatorCommand,
) -> Option<Stop> {
    let before = cluster.state.keys[&hash()].clone();
    let command = command(before.generation);
    cluster.command(command.clone());
    record.note_command(&before, &command, false);
    record.stop(&cluster.state.keys[&hash()])
}

#[test]
fn an_alarm_from_a_lost_history_can_be_resolved_and_hides_no_later_one_r51() {
    let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
    let sighting = Sighting {
        position: level_round(200, 0),
        kind: Kind::Preattestation,
    };
    let mut record = StopRecord::default();
    record.note_other_signer(50, CHAIN, sighting);

    assert_eq!(
        run(&mut cluster, &mut record, disable),
        Some(Stop::OtherSigner)
    );
    assert!(record.has_alarm());
    assert_eq!(run(&mut cluster, &mut record, enable), None);
    assert!(!record.has_alarm());

    let generation = record.new_alarm_generation(cluster.generation() + 1);
    record.note_other_signer(generation, CHAIN, sighting);
    assert!(record.has_alarm());
}

#[test]
fn unrelated_commands_do_not_resolve_an_alarm_whose_stop_was_lost_r51() {
    // The other signer was seen during the observation period.
    let mut cluster = cluster_on(listed(&[(CHAIN, 227)]));
    let mut record = alarm();

    for level in [200, 201, 202] {
        cluster.raise(None, level);
        record.note_if_enabled(&cluster.state.keys[&hash()]);
        assert!(record.has_alarm());
    }
}

#[test]
fn a_keys_file_from_a_lost_history_does_not_weaken_a_safety_stop_r51() {
    let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
    let mut record = disabled_by(Stop::KeysFile);

    for _repeat in 0..3 {
        assert_eq!(
            run(&mut cluster, &mut record, disable),
            Some(Stop::Operator)
        );
    }
}
