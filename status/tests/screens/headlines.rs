//! Property tests that compare every screen with what really happened on a generated chain.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use rules::state::KeyRole;
use status::{BakerLink, Code, Facts, Outlook, Reason, Severity, Status, page};
use tezos::Kind;

use crate::cluster::{
    HEAD, add_baker, hash, healthy, level, past_outage, refuse, silent, the_baker, the_chain,
    the_key, the_misses,
};
use crate::rendering::plain_text;
use crate::situations::SITUATIONS;

const HEALTHY: &str = "Quorate is signing";
const RESUMED: &str = "your baker is attesting again";

/// A delegate's recent past. Levels are given by their depth below the head.
#[derive(Clone, Debug)]
struct History {
    /// The levels with attestation rights, newest first.
    rights: Vec<u32>,
    /// How many of the newest rights passed without a request.
    missed: usize,
    /// Whether the baker has signed a block just now.
    has_baked: bool,
    /// The time since octez-node was last polled.
    miss_check_age_s: u64,
}

fn history(missed: impl Strategy<Value = usize>) -> impl Strategy<Value = History> {
    // A large delegate has rights at every level, and a small one waits minutes between them.
    let gaps = select(&[1_u32, 3, 80][..]).prop_flat_map(|gap_max| vec(1..=gap_max, 100));

    (gaps, missed, any::<bool>(), 0..=10_u64).prop_map(
        |(gaps, missed, has_baked, miss_check_age_s)| {
            let rights = gaps
                .iter()
                .scan(0, |depth, gap| {
                    *depth += gap;
                    Some(*depth)
                })
                .collect();
            History {
                rights,
                missed,
                has_baked,
                miss_check_age_s,
            }
        },
    )
}

impl History {
    /// Returns a cluster whose only baker has this history.
    fn facts(&self) -> Facts {
        let (missed, attested) = self.rights.split_at(self.missed);
        let to_level = |depth: &u32| level(HEAD - depth);
        let age_s = |depth: &u32| u64::from(depth * 6);

        let mut facts = healthy(3);
        let key = the_key(&mut facts);
        key.attested_levels = attested.iter().rev().map(to_level).collect();
        key.last_signed = [(
            Kind::Attestation,
            (to_level(&attested[0]), age_s(&attested[0])),
        )]
        .into();
        if self.has_baked {
            key.last_signed.insert(Kind::Block, (level(HEAD), 1));
        }

        let misses = the_misses(&mut facts);
        misses.check_age_s = Some(self.miss_check_age_s);
        misses.last_age_s = missed.first().map(age_s);
        misses.recent.tracked_since = Some(level(1));
        misses.recent.record(missed.iter().map(to_level), true);
        facts
    }
}

/// Adds the only baker of `other` to `facts`, under a new address and with a new key.
fn status_with(mut facts: Facts, mut other: Facts) -> Status {
    let baker = add_baker(&mut facts, 7);
    baker.misses = the_misses(&mut other).clone();
    let registered = the_baker(&mut other).registration.keys[0];
    baker.registration.keys[0].pending = registered.pending;
    if registered.hash != hash(0) {
        // The key that has replaced it is enrolled.
        baker.registration.keys[0].hash = hash(0);
    }

    let mut key = the_key(&mut other).clone();
    key.hash = hash(7);
    key.baker = Some(BakerLink::Confirmed(hash(5007)));
    facts.enrolled.insert(key.hash, key);
    Status::new(facts)
}

fn assert_no_screen_reports_health(status: &Status) {
    assert_ne!(status.signing.outlook, Outlook::Good, "{}", status.signing);
    for screen in [
        page(status, "noon"),
        plain_text(status, 200, false),
        status.cluster_screen(),
    ] {
        assert!(
            !screen.contains(HEALTHY) && !screen.contains('✓'),
            "{screen}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(55),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_screen_reports_health_while_levels_are_missed(
        history in history(1..60_usize),
        (_, other_trouble) in select(SITUATIONS),
    ) {
        let alone = Status::new(history.facts());
        assert_no_screen_reports_health(&alone);
        prop_assert_eq!(alone.signing.outlook, Outlook::Bad);
        prop_assert_eq!(alone.problems()[0].code, Code::BakerSilent);

        let visible = history.rights[..history.missed].iter().filter(|depth| **depth < 100);
        let strip = format!("up to {HEAD}, {} missed", visible.count());
        prop_assert!(page(&alone, "noon").contains(&strip));

        // Neither a working key nor an unrelated problem can hide the misses.
        let mut facts = healthy(3);
        other_trouble(&mut facts);
        assert_no_screen_reports_health(&status_with(facts, history.facts()));
    }

    #[test]
    fn no_screen_reports_health_while_signed_attestations_miss_the_chain(
        history in history(Just(0)),
    ) {
        let mut facts = history.facts();
        let last = the_key(&mut facts).attested_levels.last().copied();
        the_misses(&mut facts).recent.record(last, true);
        the_misses(&mut facts).last_age_s = Some(history.miss_check_age_s);

        let status = Status::new(facts);
        assert_no_screen_reports_health(&status);
        prop_assert!(status.problems().iter().all(|problem| problem.code != Code::BakerSilent));
    }

    #[test]
    fn the_end_of_an_outage_is_reported_while_its_alert_lasts(
        length in 3..60_u32,
        depth in 1..20_u32,
    ) {
        let mut facts = healthy(3);
        past_outage(&mut facts, length, depth);

        let status = Status::new(facts);
        prop_assert_eq!(&status.signing.title, RESUMED);
        prop_assert_eq!(status.signing.outlook, Outlook::Warning);
        prop_assert_eq!(status.problems()[0].code, Code::Missed);
        prop_assert_eq!(status.problems()[0].severity == Severity::Now, length >= 15);
    }

    #[test]
    fn signatures_since_the_last_poll_do_not_show_that_a_late_baker_has_recovered(
        unchecked in 0..=10_u32,
    ) {
        let polled = HEAD - unchecked;
        let polled_s = u64::from(unchecked * 6);
        let mut facts = healthy(3);
        the_chain(&mut facts).head = (level(polled), polled_s);
        the_misses(&mut facts).check_age_s = Some(polled_s);
        the_misses(&mut facts).streak.count = 20;
        the_misses(&mut facts).recent.record((polled - 20..polled).map(level), true);

        prop_assert_eq!(Status::new(facts).signing.outlook, Outlook::Bad);
    }

    #[test]
    fn an_earlier_outage_does_not_hide_a_new_one(
        length in 1..60_u32,
        depth in 1..30_u32,
        quiet_s in 18..240_u64,
        has_streak_ended in any::<bool>(),
    ) {
        let mut facts = healthy(3);
        past_outage(&mut facts, length, depth);
        if has_streak_ended {
            the_misses(&mut facts).streak.count = 0;
        }
        the_key(&mut facts).last_signed = [(Kind::Attestation, (level(HEAD), quiet_s))].into();
        the_misses(&mut facts).check_age_s = Some(quiet_s);

        let status = Status::new(facts);
        assert_no_screen_reports_health(&status);
        prop_assert!(status.signing.title.starts_with("no signature for"), "{}", status.signing);
    }

    #[test]
    fn earlier_misses_do_not_turn_a_wait_for_rights_into_an_outage(
        history in history(Just(0)),
        length in 1..60_usize,
    ) {
        let mut facts = history.facts();
        let missed = Vec::from_iter(the_key(&mut facts).attested_levels.drain(98 - length..98));
        the_misses(&mut facts).recent.record(missed, true);
        prop_assert_eq!(Status::new(facts.clone()).signing.outlook, Outlook::Good);

        the_misses(&mut facts).streak.count = 4;
        prop_assert!(Status::new(facts).signing.title.starts_with("your baker"));
    }

    #[test]
    fn a_baker_that_uses_all_its_rights_is_healthy(history in history(Just(0))) {
        let status = Status::new(history.facts());
        prop_assert_eq!(status.signing.outlook, Outlook::Good);
        prop_assert_eq!(&status.signing.title, HEALTHY);
        prop_assert_eq!(status.problems(), []);
    }

    #[test]
    fn an_old_signature_is_not_enough_without_evidence_from_the_chain(
        age_s in 60..3000_u64,
        history in history(Just(0)),
        gap in select(&["unreachable", "stale", "just started"][..]),
    ) {
        let mut facts = history.facts();
        for (_, signature_age_s) in the_key(&mut facts).last_signed.values_mut() {
            *signature_age_s = age_s;
        }
        match gap {
            "unreachable" => {
                the_misses(&mut facts).count = None;
                the_misses(&mut facts).check_age_s = None;
            }
            "stale" => the_misses(&mut facts).check_age_s = Some(55),
            _ => the_misses(&mut facts).recent.tracked_since = Some(level(HEAD + 1)),
        }

        assert_no_screen_reports_health(&Status::new(facts));
    }

    #[test]
    fn misses_are_not_blamed_on_a_key_that_should_not_be_attesting(
        history in history(1..60_usize),
        state in select(&["companion", "pending", "retired", "observing"][..]),
    ) {
        let mut facts = history.facts();
        match state {
            "companion" => the_key(&mut facts).policy.role = KeyRole::Companion,
            "pending" => the_baker(&mut facts).registration.keys[0].pending = Some(9),
            "retired" => the_baker(&mut facts).registration.keys[0].hash = hash(1),
            _ => {
                the_key(&mut facts).last_signed.clear();
                the_key(&mut facts).enrollment_age_s = 120;
                the_key(&mut facts).first_level = Some(level(HEAD + 10));
            }
        }

        let status = status_with(healthy(3), facts);
        prop_assert_eq!(status.problems(), []);
        prop_assert!(status.signing.title.starts_with(HEALTHY));
    }
}

#[test]
fn a_baker_in_a_crash_loop_has_not_recovered() {
    let mut facts = healthy(3);
    for depth in (1..40).step_by(4) {
        past_outage(&mut facts, 3, depth);
    }
    the_misses(&mut facts).streak.count = 30;

    assert_eq!(Status::new(facts).signing.outlook, Outlook::Bad);
}

#[test]
fn a_new_head_without_a_new_count_of_misses_shows_no_recovery() {
    let mut facts = healthy(3);
    the_chain(&mut facts).head = (level(HEAD), 0);
    the_misses(&mut facts).check_age_s = Some(60);
    the_misses(&mut facts).streak.count = 20;
    the_misses(&mut facts)
        .recent
        .record((HEAD - 30..HEAD - 10).map(level), true);

    assert_eq!(Status::new(facts).signing.outlook, Outlook::Bad);
}

#[test]
fn a_node_without_history_does_not_infer_a_recovery_from_one_signature() {
    let mut facts = healthy(3);
    past_outage(&mut facts, 43, 1);
    the_key(&mut facts).attested_levels = vec![level(HEAD)];

    assert_eq!(Status::new(facts).signing.outlook, Outlook::Bad);
}

#[test]
fn the_recovery_of_one_key_hides_no_urgent_problem() {
    for (name, trouble) in SITUATIONS {
        let mut facts = healthy(3);
        trouble(&mut facts);
        let mut recovered = healthy(3);
        let before = status_with(facts.clone(), recovered.clone());
        past_outage(&mut recovered, 43, 2);

        let after = status_with(facts, recovered);
        assert!(after.signing.outlook >= before.signing.outlook, "{name}");
    }
}

#[test]
fn preattestations_do_not_hide_a_pause_in_attestations() {
    let mut facts = healthy(3);
    the_key(&mut facts)
        .last_signed
        .insert(Kind::Attestation, (level(HEAD - 4), 24));
    the_key(&mut facts)
        .last_signed
        .insert(Kind::Preattestation, (level(HEAD), 1));

    let status = Status::new(facts);
    assert_no_screen_reports_health(&status);
    assert!(status.signing.title.starts_with("no attestation for 24"));
}

#[test]
fn a_key_restricted_to_blocks_is_judged_by_its_blocks() {
    let mut facts = healthy(3);
    the_key(&mut facts).policy.kinds = [Kind::Block].into();
    the_key(&mut facts)
        .last_signed
        .insert(Kind::Attestation, (level(HEAD - 4), 24));
    the_key(&mut facts)
        .last_signed
        .insert(Kind::Block, (level(HEAD), 1));

    assert!(Status::new(facts).signing.title.starts_with(HEALTHY));
}

/// The head of a second chain, which is far ahead of the monitored one.
const OTHER_HEAD: u32 = HEAD + 1_000_000;

fn attest_on_another_chain(facts: &mut Facts) {
    let key = the_key(facts);
    key.signed_on_chain = Some(key.last_signed.clone());
    key.last_signed
        .insert(Kind::Attestation, (level(OTHER_HEAD), 1));
}

fn attest_only_on_another_chain(facts: &mut Facts) {
    attest_on_another_chain(facts);
    let key = the_key(facts);
    key.signed_on_chain = Some(BTreeMap::new());
    key.attested_levels.clear();
    key.baked_levels.clear();
}

fn refuse_earlier_on_another_chain(facts: &mut Facts, reason: Reason) {
    let requests = refuse(facts, reason, 1, "refused");
    requests.levels = [level(OTHER_HEAD - 5)].into();
    requests.last.age_s = 30;
}

#[test]
fn a_key_that_signs_only_on_another_chain_is_not_presumed_stopped() {
    let mut facts = healthy(3);
    attest_only_on_another_chain(&mut facts);
    the_misses(&mut facts).count = None;
    the_misses(&mut facts).check_age_s = None;

    let status = Status::new(facts);
    assert!(
        status
            .problems()
            .iter()
            .all(|problem| problem.code != Code::BakerSilent)
    );
    assert_no_screen_reports_health(&status);
}

#[test]
fn an_earlier_refusal_on_another_chain_is_not_a_missed_attestation() {
    let mut facts = healthy(3);
    attest_on_another_chain(&mut facts);
    refuse_earlier_on_another_chain(&mut facts, Reason::KindNotAllowed);

    assert_eq!(Status::new(facts).signing.title, HEALTHY);
}

#[test]
fn a_refusal_on_another_chain_does_not_push_misses_off_the_strip() {
    let mut facts = healthy(3);
    silent(&mut facts, 60);
    attest_on_another_chain(&mut facts);
    refuse_earlier_on_another_chain(&mut facts, Reason::KindNotAllowed);

    let status = Status::new(facts);
    assert_no_screen_reports_health(&status);
    assert!(page(&status, "noon").contains(&format!("up to {HEAD}, 9 missed")));
}

#[test]
fn a_refusal_on_another_chain_does_not_end_the_observation_period() {
    let mut facts = healthy(3);
    attest_only_on_another_chain(&mut facts);
    the_key(&mut facts).enrollment_age_s = 120;
    the_key(&mut facts).first_level = Some(level(HEAD + 10));
    refuse_earlier_on_another_chain(&mut facts, Reason::BelowFirstLevel);

    assert_eq!(
        Status::new(facts).signing.title,
        "Quorate is not signing yet"
    );
}

#[test]
fn signatures_on_another_chain_do_not_hide_a_new_refusal() {
    let mut facts = healthy(3);
    the_key(&mut facts)
        .last_signed
        .insert(Kind::Attestation, (level(HEAD - 1), 9));
    attest_on_another_chain(&mut facts);
    refuse(&mut facts, Reason::KindNotAllowed, 1, "refused");

    assert_no_screen_reports_health(&Status::new(facts));
}
