//! Keys that are carried over from a lost cluster, and the placeholders that stand in for them.

use rules::change::recovery::RecoveredKey;
use rules::change::{Evidence, Intent, Objection, Resume, rehearse, review};
use rules::command::{ApplyOutcome, Edit, Enrollment, ImportedWatermark, OperatorCommand};
use tezos::Kind;

use super::boundaries::{chain_at, effect_of, enable, intent};
use super::examples::{cluster_on, effect_of_edit};
use crate::requests::{CHAIN, Cluster, OTHER_CHAIN, enrollment_with, hash, import, level, listed};

/// Returns a key that needs a placeholder, because it has also signed on another chain.
fn recovered_key(first_level: u32, enabled: bool) -> RecoveredKey {
    RecoveredKey {
        enrollment: enrollment_with(|policy| policy.chains = listed(&[(CHAIN, first_level)])),
        former_chains: vec![ImportedWatermark {
            chain: OTHER_CHAIN,
            ..import(70, None)
        }],
        enabled,
    }
}

fn commit(cluster: &mut Cluster, commands: impl IntoIterator<Item = OperatorCommand>) {
    for command in commands {
        std::assert_matches!(cluster.command(command), ApplyOutcome::Applied { .. });
    }
}

/// Returns a cluster whose recovery has stopped early. The first command enrolls the placeholder,
/// and the second disables it.
fn interrupted_after(command_count: usize) -> Cluster {
    let mut cluster = Cluster::empty();
    let commands = recovered_key(100, true).commands(None);
    commit(&mut cluster, commands.into_iter().take(command_count));
    assert!(cluster.state.keys[&hash()].is_placeholder());
    cluster
}

fn objections_to(cluster: &Cluster, command: OperatorCommand, resume: Resume) -> Vec<Objection> {
    let effect = effect_of(cluster, command);
    review(&effect, intent(resume), &Evidence::default())
}

fn enroll_again(cluster: &Cluster) -> OperatorCommand {
    OperatorCommand::Enroll(Box::new(Enrollment {
        generation: cluster.generation(),
        ..recovered_key(100, true).enrollment
    }))
}

#[test]
fn a_recovery_restores_a_key_with_the_watermarks_of_its_former_chains_r39() {
    for enabled in [true, false] {
        let recovered = recovered_key(100, enabled);
        let mut cluster = Cluster::empty();
        commit(&mut cluster, recovered.commands(None));

        let key = &cluster.state.keys[&hash()];
        assert_eq!(key.enabled, enabled);
        assert_eq!(key.policy, recovered.enrollment.policy);
        let watermark = key.watermark(OTHER_CHAIN, Kind::Block).unwrap();
        assert_eq!(watermark.level, level(70));
        assert_eq!(recovered.commands(Some(key)), []);
    }
}

#[test]
fn a_resumed_recovery_does_not_lower_the_first_level_r39() {
    for enabled in [true, false] {
        let mut cluster = interrupted_after(1);
        let placeholder = cluster.state.keys.get(&hash());
        let commands = recovered_key(50, enabled).commands(placeholder);
        assert_eq!(commands, recovered_key(100, enabled).commands(placeholder));

        commit(&mut cluster, commands);

        let key = &cluster.state.keys[&hash()];
        assert!(!key.is_placeholder());
        assert_eq!(key.enabled, enabled);
        assert_eq!(key.policy.chains, listed(&[(CHAIN, 100)]));
    }
}

#[test]
fn only_a_recovery_or_a_keys_file_can_edit_a_placeholder_r49() {
    let edit = Edit {
        chains: Some(listed(&[(CHAIN, 200)])),
        ..Edit::default()
    };
    let effect = effect_of_edit(&interrupted_after(2), edit);

    for (is_recovery, is_from_keys_file, expected) in [
        (false, false, Some(Objection::UnfinishedRecovery)),
        (true, false, None),
        (false, true, None),
    ] {
        let intent = Intent {
            is_from_keys_file,
            is_recovery,
            ..Intent::default()
        };
        let objections = review(&effect, intent, &Evidence::default());
        assert_eq!(objections, expected.as_slice(), "{intent:?}");
    }
}

#[test]
fn a_placeholder_can_be_enrolled_again_but_not_enabled_r49() {
    let cluster = interrupted_after(2);

    assert_eq!(
        objections_to(&cluster, enroll_again(&cluster), Resume::OnPurpose),
        []
    );
    assert_eq!(
        objections_to(&cluster, enable(cluster.generation()), Resume::OnPurpose),
        [Objection::UnfinishedRecovery]
    );
}

#[test]
fn an_unexplained_stop_is_blamed_on_a_recovery_only_for_a_placeholder_r49() {
    let mut ordinary = cluster_on(listed(&[(CHAIN, 100)]));
    ordinary.disable();

    for (cluster, expected) in [
        (interrupted_after(2), Objection::UnfinishedRecovery),
        (ordinary, Objection::StoppedForUnknownReason),
    ] {
        let objections = objections_to(&cluster, enroll_again(&cluster), Resume::Never);
        assert_eq!(objections, [expected]);
    }
}

#[test]
fn a_key_that_is_enrolled_stopped_can_bring_a_watermark_far_above_the_head_r49() {
    let far_ahead = Objection::FarAhead {
        chain: CHAIN,
        level: level(999),
        head: level(100),
    };

    for (enabled, expected) in [(true, Some(far_ahead)), (false, None)] {
        let mut recovered = recovered_key(1000, enabled);
        recovered.enrollment.imports = vec![import(999, None)];

        let effects = rehearse(&Cluster::empty().state, &recovered.commands(None)).unwrap();
        let objections = review(&effects[0], intent(Resume::Never), &chain_at(100, None));
        assert_eq!(objections, expected.as_slice(), "enabled: {enabled}");
    }
}
