//! The cases that the search doesn't reach: other kinds of policies and commands, and records that
//! nodes exchange.

use rules::ClusterId;
use rules::change::handover::is_newer_watermark;
use rules::change::{
    ChainView, Effect, Evidence, Head, Intent, Objection, Resume, Sighting, Stop, StopRecord,
    rehearse, review,
};
use rules::command::{Edit, OperatorCommand};
use rules::policy::{
    FencingRequest, PolicyDecision, PossessionRequest, Requester, allow_fencing_order,
    allow_possession,
};
use rules::state::{Chains, EnrolledKey, SignatureMode, State};
use tezos::{Curve, Kind, SecretKey};

use crate::requests::{
    CHAIN, Cluster, OTHER_CHAIN, enrollment_with, hash, level, level_round, listed,
};

pub(super) fn cluster_on(chains: Chains) -> Cluster {
    Cluster::with_key(enrollment_with(|policy| policy.chains = chains))
}

pub(super) fn effect_of_edit(cluster: &Cluster, edit: Edit) -> Effect {
    let command = OperatorCommand::Edit {
        key: hash(),
        generation: cluster.generation(),
        edit: Box::new(edit),
    };
    rehearse(&cluster.state, &[command]).unwrap().remove(0)
}

#[test]
fn a_policy_for_any_chain_opens_chains_that_it_does_not_name_r49() {
    let any = |first_level| Chains::Any {
        first_level: level(first_level),
    };

    for (before, after, opens) in [
        (listed(&[(CHAIN, 10)]), any(20), true),
        (any(10), any(9), true),
        (any(10), any(10), false),
        (any(10), listed(&[(CHAIN, 9)]), true),
        (any(10), listed(&[(CHAIN, 10), (OTHER_CHAIN, 11)]), false),
    ] {
        let edit = Edit {
            chains: Some(after),
            ..Edit::default()
        };
        let effect = effect_of_edit(&cluster_on(before), edit);
        assert_eq!(effect.opens_anything(), opens, "{effect:?}");
    }
}

#[test]
fn changing_the_signature_mode_needs_no_octez_node_r49() {
    let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
    cluster.raise(None, 5000);

    let edit = Edit {
        signatures: Some(SignatureMode::Auto),
        ..Edit::default()
    };
    assert!(!effect_of_edit(&cluster, edit).depends_on(CHAIN));
}

#[test]
fn the_levels_of_a_lost_cluster_count_as_closed_r49() {
    let command = OperatorCommand::LostCluster {
        id: ClusterId::default(),
        add: Box::default(),
        signed: vec![(hash(), CHAIN, level(500))],
    };
    assert!(command.needs_review());

    let effects = rehearse(&cluster_on(listed(&[(CHAIN, 10)])).state, &[command]).unwrap();
    assert_eq!(effects[0].closes_up_to(CHAIN), Some(level(500)));
}

#[test]
fn watermarks_from_before_an_unused_keys_enrollment_are_not_newer_r49() {
    let cluster = cluster_on(listed(&[(CHAIN, 130)]));
    let key = &cluster.state.keys[&hash()];

    assert!(!is_newer_watermark(key, CHAIN, level(100)));
    assert!(is_newer_watermark(key, CHAIN, level(101)));
}

#[test]
fn closing_only_attestations_does_not_cover_another_signers_levels_r49() {
    let view = ChainView {
        head: Head::Current(level(151)),
        has_recent_blocks: true,
        attested: [(hash(), level_round(150, 0))].into(),
        ..ChainView::default()
    };
    let evidence = Evidence {
        chains: [(CHAIN, view)].into(),
        ..Evidence::default()
    };
    let intent = Intent {
        has_passed_preflight: true,
        resume: Resume::OnPurpose,
        ..Intent::default()
    };
    let review_enabling = |cluster: &Cluster| {
        let enable = OperatorCommand::Enable {
            key: hash(),
            generation: cluster.generation(),
        };
        review(
            &rehearse(&cluster.state, &[enable]).unwrap()[0],
            intent,
            &evidence,
        )
    };

    let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
    cluster.disable();
    cluster.raise(Some(Kind::Attestation), 150);
    let objection = Objection::SignedElsewhere {
        chain: CHAIN,
        level: level(150),
    };
    assert_eq!(review_enabling(&cluster), [objection]);

    cluster.raise(Some(Kind::Preattestation), 150);
    assert_eq!(review_enabling(&cluster), []);
}

#[test]
fn an_outdated_record_does_not_bring_back_a_cleared_alarm_r49() {
    let mut cluster = cluster_on(listed(&[(CHAIN, 50)]));
    let sighting = Sighting {
        position: level_round(20, 0),
        kind: Kind::Preattestation,
    };
    let mut record = StopRecord::default();
    record.note_other_signer(2, CHAIN, sighting);
    let outdated = record.clone();

    // A node can learn of the alarm before it applies the command that disables the key.
    record.note_if_enabled(&cluster.state.keys[&hash()]);
    cluster.disable();
    record.note_if_enabled(&cluster.state.keys[&hash()]);
    assert_eq!(
        record.stop(&cluster.state.keys[&hash()]),
        Some(Stop::OtherSigner)
    );

    cluster.enable();
    record.note_if_enabled(&cluster.state.keys[&hash()]);
    cluster.disable();
    record.merge(outdated);
    assert_eq!(
        record.stop(&cluster.state.keys[&hash()]),
        Some(Stop::Unknown)
    );
}

#[test]
fn a_placeholder_signs_not_even_a_proof_or_a_fencing_order_r49() {
    let public_key = SecretKey::generate(Curve::Bls12_381)
        .unwrap()
        .public_key()
        .clone();
    let key = public_key.hash();
    let cluster = ClusterId::default();
    let mut state = State::default();
    state.lost_clusters.entry(cluster).or_default();

    let usual = enrollment_with(|_| {}).policy;
    for (policy, is_placeholder) in [(usual.to_placeholder(&public_key), true), (usual, false)] {
        let enrolled = EnrolledKey {
            enabled: true,
            ..EnrolledKey::new(public_key.clone(), policy, 0)
        };
        state.keys.insert(key, enrolled);
        let proof = PossessionRequest {
            key,
            bls_pk: None,
            requester: Requester::Operator,
            authorized_only: false,
        };

        for decision in [
            allow_possession(&state, &proof),
            allow_fencing_order(&state, &FencingRequest { key, cluster }),
        ] {
            assert_eq!(
                matches!(decision, PolicyDecision::Refused(_)),
                is_placeholder
            );
        }
    }
}
