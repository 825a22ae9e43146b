//! Pins each rule of the review on both sides of its boundary. The search shows that the rules are
//! safe, but not that they refuse only what they should.

use rules::change::{
    ChainView, Effect, Evidence, Head, Intent, Objection, Resume, Sighting, Stop, StopRecord,
    first_open_level, handover, rehearse, review,
};
use rules::command::{Advance, Edit, Enrollment, OperatorCommand};
use rules::state::{Chains, State};
use tezos::Kind;

use super::examples::{cluster_on, effect_of_edit};
use crate::requests::{
    CHAIN, Cluster, block, enrollment_with, hash, import, level, level_round, listed, message,
};

/// Describes a chain at `head`, which may show an attestation by the key.
pub(super) fn chain_at(head: u32, attested: Option<u32>) -> Evidence {
    let view = ChainView {
        head: Head::Current(level(head)),
        has_recent_blocks: true,
        attested: attested
            .map(|at| (hash(), level_round(at, 0)))
            .into_iter()
            .collect(),
        handed_over: attested.map(|at| (hash(), level(at))).into_iter().collect(),
    };
    Evidence {
        chains: [(CHAIN, view)].into(),
        monitored_chain: Some(CHAIN),
        stops: [(hash(), disabled_by(Stop::Operator))].into(),
        ..Evidence::default()
    }
}

/// Returns the record of a command that disabled the key at generation 2.
pub(super) fn disabled_by(stop: Stop) -> StopRecord {
    let cluster = cluster_on(listed(&[(CHAIN, 10)]));
    let mut record = StopRecord::default();
    record.note_command(
        &cluster.state.keys[&hash()],
        &disable(1),
        stop == Stop::KeysFile,
    );
    record
}

/// Returns the record of an alarm at level 200, which disabled the key at generation 2.
pub(super) fn alarm() -> StopRecord {
    let sighting = Sighting {
        position: level_round(200, 0),
        kind: Kind::Preattestation,
    };
    let mut record = StopRecord::default();
    record.note_other_signer(2, CHAIN, sighting);
    record
}

pub(super) fn intent(resume: Resume) -> Intent {
    Intent {
        has_passed_preflight: true,
        resume,
        ..Intent::default()
    }
}

pub(super) fn disable(generation: u64) -> OperatorCommand {
    OperatorCommand::Disable {
        key: hash(),
        generation,
    }
}

pub(super) fn enable(generation: u64) -> OperatorCommand {
    OperatorCommand::Enable {
        key: hash(),
        generation,
    }
}

pub(super) fn effect_of(cluster: &Cluster, command: OperatorCommand) -> Effect {
    rehearse(&cluster.state, &[command]).unwrap().remove(0)
}

/// Returns a cluster that attested level 100, and then disabled the key at generation 2.
fn stopped_cluster() -> Cluster {
    let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
    cluster.advance(Advance {
        kind: Kind::Attestation,
        ..block(level_round(100, 0), message(1))
    });
    cluster.disable();
    cluster
}

fn enrolling_with_watermarks_at(imported: u32) -> Effect {
    let enrollment = Enrollment {
        generation: 2,
        imports: vec![import(imported, None)],
        ..enrollment_with(|policy| policy.chains = listed(&[(CHAIN, 101)]))
    };
    effect_of(
        &stopped_cluster(),
        OperatorCommand::Enroll(Box::new(enrollment)),
    )
}

#[test]
fn disabling_a_key_needs_no_review() {
    assert!(!disable(1).needs_review());
    assert!(enable(2).needs_review());
}

#[test]
fn a_stopped_key_resumes_on_purpose_despite_its_own_last_attestation_r49() {
    let effect = effect_of(&stopped_cluster(), enable(2));
    let evidence = chain_at(101, Some(100));

    assert!(effect.depends_on(CHAIN));
    assert_eq!(
        review(&effect, intent(Resume::Never), &evidence),
        [Objection::StoppedByOperator]
    );
    assert_eq!(review(&effect, intent(Resume::OnPurpose), &evidence), []);
}

fn enrolling_from(first_level: u32) -> Effect {
    let enrollment = enrollment_with(|policy| policy.chains = listed(&[(CHAIN, first_level)]));
    let command = OperatorCommand::Enroll(Box::new(enrollment));
    rehearse(&State::default(), &[command]).unwrap().remove(0)
}

#[test]
fn a_key_needs_a_watched_period_or_ten_quiet_levels_r49() {
    let still_attesting = Objection::StillAttesting {
        chain: CHAIN,
        level: level(100),
    };

    for (first_level, head, monitored_chain, expected) in [
        (112, 110, Some(CHAIN), Some(still_attesting)),
        (112, 111, Some(CHAIN), None),
        (127, 101, Some(CHAIN), Some(still_attesting)),
        (128, 101, Some(CHAIN), None),
        (131, 101, None, Some(still_attesting)),
    ] {
        let evidence = Evidence {
            monitored_chain,
            ..chain_at(head, Some(100))
        };
        let objections = review(
            &enrolling_from(first_level),
            intent(Resume::Never),
            &evidence,
        );
        assert_eq!(objections, Vec::from_iter(expected), "{first_level} {head}");
    }
}

#[test]
fn unread_blocks_are_not_quiet_except_in_a_recovery_r49() {
    let mut evidence = chain_at(111, None);
    evidence.chains.get_mut(&CHAIN).unwrap().has_recent_blocks = false;
    let objections = |first_level, is_recovery, evidence: &Evidence| {
        let intent = Intent {
            is_recovery,
            ..intent(Resume::Never)
        };
        review(&enrolling_from(first_level), intent, evidence)
    };
    let unreadable = [Objection::ChainUnreadable { chain: CHAIN }];

    assert_eq!(objections(112, false, &evidence), unreadable);
    assert_eq!(objections(141, false, &evidence), []);
    assert_eq!(objections(112, true, &evidence), []);

    evidence.chains.insert(CHAIN, ChainView::default());
    assert_eq!(objections(141, false, &evidence), unreadable);
    // Without any octez-node, the operator's first level is an explicit choice.
    assert_eq!(objections(112, false, &Evidence::default()), []);
}

#[test]
fn a_handover_needs_newer_watermarks_and_ten_quiet_levels_r49() {
    let still_attesting = Objection::StillAttesting {
        chain: CHAIN,
        level: level(101),
    };

    for (imported, head, expected) in [
        (100, 112, Some(Objection::StoppedByOperator)),
        (101, 111, Some(still_attesting)),
        (101, 112, None),
    ] {
        let effect = enrolling_with_watermarks_at(imported);
        let objections = review(
            &effect,
            intent(Resume::InHandover),
            &chain_at(head, Some(imported)),
        );
        assert_eq!(objections, expected.as_slice(), "{imported} at {head}");
    }
}

#[test]
fn a_handover_needs_another_signers_attestation_near_the_import_r49() {
    for (imported, attested, is_confirmed) in [
        (101, None, false),
        (101, Some(100), false),
        (130, Some(101), true),
        (131, Some(101), false),
    ] {
        let effect = enrolling_with_watermarks_at(imported);
        let objections = review(
            &effect,
            intent(Resume::InHandover),
            &chain_at(500, attested),
        );
        let expected = (!is_confirmed).then_some(Objection::UnconfirmedHandover);
        assert_eq!(objections, expected.as_slice(), "{imported}, {attested:?}");
    }
}

#[test]
fn a_handover_needs_no_evidence_without_an_octez_node_r49() {
    let effect = enrolling_with_watermarks_at(101);
    let mut evidence = chain_at(500, None);
    evidence.chains.clear();

    assert!(handover::is_unverifiable(&effect, &evidence));
    assert_eq!(review(&effect, intent(Resume::InHandover), &evidence), []);
}

#[test]
fn a_level_in_a_stop_record_is_refused_unless_the_chain_disproves_it_r49() {
    let effect = effect_of(&stopped_cluster(), enable(2));

    for (head, is_allowed) in [
        (Head::Unknown, false),
        (Head::Current(level(100)), false),
        (Head::Current(level(99)), true),
    ] {
        let evidence = Evidence {
            chains: [(
                CHAIN,
                ChainView {
                    head,
                    has_recent_blocks: true,
                    ..ChainView::default()
                },
            )]
            .into(),
            stops: [(hash(), alarm())].into(),
            ..Evidence::default()
        };
        let objections = review(&effect, intent(Resume::OnPurpose), &evidence);
        assert_eq!(objections.is_empty(), is_allowed, "{head:?}");
    }
}

#[test]
fn a_stop_by_a_keys_file_holds_only_while_another_signer_uses_the_key_r49() {
    let mut evidence = Evidence {
        claimed_elsewhere: [hash()].into(),
        ..Evidence::default()
    };
    evidence.stops.insert(hash(), disabled_by(Stop::KeysFile));
    let review_import = |imported| {
        review(
            &enrolling_with_watermarks_at(imported),
            intent(Resume::Never),
            &evidence,
        )
    };

    assert_eq!(review_import(100), []);
    assert_eq!(review_import(101), [Objection::StillClaimed]);
}

#[test]
fn another_signer_may_have_skipped_its_last_preattestation_r49() {
    for (preattested, is_covered) in [(148, false), (149, true)] {
        let mut cluster = stopped_cluster();
        cluster.raise(Some(Kind::Attestation), 150);
        cluster.raise(Some(Kind::Preattestation), preattested);

        let effect = effect_of(&cluster, enable(cluster.generation()));
        let objections = review(
            &effect,
            intent(Resume::OnPurpose),
            &chain_at(151, Some(150)),
        );
        assert_eq!(objections.is_empty(), is_covered, "{preattested}");
    }
}

#[test]
fn a_first_level_can_drop_only_to_above_the_head_r49() {
    let mut cluster = cluster_on(listed(&[(CHAIN, 130)]));
    cluster.disable();

    for (first_level, is_allowed) in [(100, false), (101, true)] {
        let edit = Edit {
            chains: Some(listed(&[(CHAIN, first_level)])),
            ..Edit::default()
        };
        let effect = effect_of_edit(&cluster, edit);
        assert!(effect.depends_on(CHAIN));

        let objections = review(&effect, Intent::default(), &chain_at(100, None));
        assert_eq!(objections.is_empty(), is_allowed, "{first_level}");
    }
}

#[test]
fn a_watermark_can_rise_to_100_levels_above_the_head_r49() {
    let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
    cluster.raise(None, 50);

    for (target, allows_far_ahead, is_allowed) in
        [(200, false, true), (201, false, false), (201, true, true)]
    {
        let raise = OperatorCommand::RaiseWatermark {
            key: hash(),
            generation: cluster.generation(),
            chain: CHAIN,
            kind: None,
            level: level(target),
        };
        let effect = effect_of(&cluster, raise);
        assert_eq!(first_open_level(&effect.after, CHAIN), level(target).next());

        let intent = Intent {
            allows_far_ahead,
            ..Intent::default()
        };
        let objections = review(&effect, intent, &chain_at(100, None));
        assert_eq!(objections.is_empty(), is_allowed, "{target}");
    }
}

#[test]
fn allowing_another_kind_opens_chains_that_the_policy_does_not_name_r49() {
    let cluster = Cluster::with_key(enrollment_with(|policy| {
        policy.chains = Chains::Any {
            first_level: level(10),
        };
        policy.kinds = [Kind::Attestation].into();
    }));
    let edit = Edit {
        kinds: Some([Kind::Attestation, Kind::Block].into()),
        ..Edit::default()
    };

    assert!(effect_of_edit(&cluster, edit).opens_anything());
}

#[test]
fn disabling_again_clears_the_alarm_but_keeps_the_stop_r49() {
    let cluster = stopped_cluster();
    let mut evidence = Evidence {
        stops: [(hash(), alarm())].into(),
        ..Evidence::default()
    };
    assert!(evidence.has_alarm(hash()));

    let record = evidence.stops.get_mut(&hash()).unwrap();
    record.note_command(&cluster.state.keys[&hash()], &disable(2), false);
    assert_eq!(
        record.stop(&cluster.state.keys[&hash()]),
        Some(Stop::OtherSigner)
    );
    assert!(!evidence.has_alarm(hash()));
}

#[test]
fn an_edit_does_not_change_why_a_key_is_disabled_r49() {
    for expected in [Stop::KeysFile, Stop::Operator] {
        let mut cluster = stopped_cluster();
        let mut record = disabled_by(expected);
        let before = cluster.state.keys[&hash()].clone();

        let edit = OperatorCommand::Edit {
            key: hash(),
            generation: 2,
            edit: Box::default(),
        };
        cluster.command(edit.clone());
        record.note_command(&before, &edit, true);
        assert_eq!(record.stop(&cluster.state.keys[&hash()]), Some(expected));
    }
}

#[test]
fn merged_chain_views_keep_the_latest_of_each_fact() {
    let view = |head, attested| chain_at(head, Some(attested)).chains[&CHAIN].clone();

    let mut merged = view(100, 99);
    merged.merge(view(105, 95));
    assert_eq!(merged.head, Head::Current(level(105)));
    assert_eq!(merged.attested[&hash()], level_round(99, 0));

    merged.merge(ChainView::default());
    assert!(merged.has_recent_blocks);
}

#[test]
fn a_running_key_attributes_only_the_ten_levels_up_to_its_first_level_to_another_signer() {
    let cluster = cluster_on(listed(&[(CHAIN, 100)]));
    let key = &cluster.state.keys[&hash()];
    for (at, expected) in [(90, false), (91, true), (100, true), (101, false)] {
        let is_foreign = handover::is_from_other_signer(key, CHAIN, level(at));
        assert_eq!(is_foreign, expected, "level {at}");
    }
}
