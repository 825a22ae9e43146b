//! R53: a stranger's request never chooses the status or its advice.

use rules::state::KeyRole;
use status::{Attribution, BakerLink, Code, DelegateKey, Facts, Overview, Reason, Status};
use tezos::Kind;

use crate::cluster::{
    HEAD, add_baker, hash, healthy, level, refuse, silent, the_baker, the_key, the_misses,
    without_rights,
};
use crate::facts;
use crate::situations::SITUATIONS;

const AUTHENTICATION: [Reason; 2] = [Reason::NotAuthenticated, Reason::BadAuthentication];

/// Adds a fresh burst of refused requests of every kind, for levels above the head.
fn add_burst(facts: &mut Facts, reason: Reason, attribution: Attribution) {
    for kind in [None, Some(Kind::Block), Some(Kind::Attestation)] {
        let requests = refuse(facts, reason, 9, "rejected");
        requests.attribution = attribution;
        requests.kind = kind;
        requests.last.age_s = 0;
        requests.levels = (HEAD + 1..HEAD + 10).map(level).collect();
    }
}

/// Returns everything on the status page except for the list of rejected requests.
fn overview(facts: Facts) -> serde_json::Value {
    let mut status = Status::new(facts);
    status.unsigned.clear();
    serde_json::to_value(Overview::new(&status)).unwrap()
}

fn reports_lockout(mut facts: Facts, attribution: Attribution) -> bool {
    add_burst(&mut facts, Reason::BadAuthentication, attribution);
    let problems = Status::new(facts).problems();
    problems
        .iter()
        .any(|problem| problem.code == Code::Refused && problem.stops_baking())
}

fn between_rights(seconds: u32) -> Facts {
    let mut facts = healthy(3);
    without_rights(&mut facts, seconds);
    facts
}

fn companion() -> Facts {
    companion_from_cycle(None)
}

fn companion_from_cycle(pending: Option<u32>) -> Facts {
    let mut facts = between_rights(300);
    the_key(&mut facts).policy.role = KeyRole::Companion;
    the_key(&mut facts).baker = Some(BakerLink::Confirmed(hash(5001)));

    add_baker(&mut facts, 1)
        .registration
        .keys
        .push(DelegateKey {
            hash: hash(0),
            role: KeyRole::Companion,
            pending,
        });
    facts
}

/// Junk is anything that would be refused even with authentication. The other tests cover the rest.
#[test]
fn unauthenticated_junk_changes_nothing_in_any_situation_r53() {
    for (name, _) in SITUATIONS {
        let original = facts(name);
        let mut with_junk = original.clone();
        if with_junk.nodes.is_empty() {
            continue;
        }
        for reason in Reason::ALL
            .iter()
            .filter(|reason| !AUTHENTICATION.contains(reason))
        {
            add_burst(&mut with_junk, *reason, Attribution::Stranger);
            add_burst(&mut with_junk, *reason, Attribution::UnverifiedBakerHost);
        }
        assert_eq!(overview(with_junk), overview(original), "{name}");
    }
}

#[test]
fn a_stranger_who_imitates_a_baker_changes_nothing_unless_the_chain_shows_misses_r53() {
    let mut without_chain = between_rights(120);
    the_misses(&mut without_chain).count = None;
    the_misses(&mut without_chain).check_age_s = None;

    let mut retired = between_rights(7200);
    the_key(&mut retired).enabled = false;
    add_baker(&mut retired, 1);

    for quiet in [
        between_rights(5),
        between_rights(300),
        without_chain,
        companion(),
        retired,
    ] {
        let mut with_requests = quiet.clone();
        for reason in AUTHENTICATION {
            add_burst(&mut with_requests, reason, Attribution::Stranger);
        }
        assert_eq!(overview(with_requests), overview(quiet));
    }
}

#[test]
fn failed_authentication_is_an_outage_if_the_key_has_stopped_or_never_signed_r53() {
    let mut stopped = healthy(3);
    silent(&mut stopped, 30);
    assert!(reports_lockout(stopped, Attribution::Stranger));

    let mut unused = healthy(3);
    the_key(&mut unused).last_signed.clear();
    assert!(reports_lockout(unused, Attribution::Stranger));
}

#[test]
fn a_baker_host_needs_no_confirmation_from_the_chain_r53() {
    assert!(reports_lockout(
        between_rights(18),
        Attribution::UnverifiedBakerHost
    ));
    assert!(reports_lockout(
        companion(),
        Attribution::UnverifiedBakerHost
    ));

    let mut consensus_key_elsewhere = companion();
    add_baker(&mut consensus_key_elsewhere, 1);
    assert!(reports_lockout(
        consensus_key_elsewhere,
        Attribution::UnverifiedBakerHost
    ));

    // The baker signed the previous level, so these requests are another program's.
    assert!(!reports_lockout(
        between_rights(6),
        Attribution::UnverifiedBakerHost
    ));
}

/// Behind a load balancer, every client has the baker host's address. After a recovery, a key has
/// never signed.
#[test]
fn the_chain_refutes_an_imitator_before_an_alert_can_fire_r53() {
    let mut recovered = between_rights(300);
    the_key(&mut recovered).last_signed.clear();
    the_misses(&mut recovered).last_age_s = None;

    for quiet in [between_rights(40), recovered] {
        let mut imitated = quiet.clone();
        add_burst(
            &mut imitated,
            Reason::BadAuthentication,
            Attribution::UnverifiedBakerHost,
        );
        for requests in &mut imitated.nodes[0].facts.diagnostics.rejections {
            // The imitator is still sending.
            requests.streak_age_s = 20;
        }
        assert_eq!(overview(imitated), overview(quiet));
    }
}

#[test]
fn an_imitator_on_the_baker_host_changes_nothing_while_no_signature_is_due_r53() {
    let mut idle_pair = companion();
    let last_signed = the_key(&mut idle_pair).last_signed.clone();
    idle_pair.enrolled.get_mut(&hash(1)).unwrap().last_signed = last_signed;

    let mut with_other_baker = idle_pair.clone();
    add_baker(&mut with_other_baker, 2);

    let mut pending = companion_from_cycle(Some(9_000));
    the_key(&mut pending).last_signed.clear();

    let mut retired = companion();
    without_rights(&mut retired, 7200);
    add_baker(&mut retired, 1);

    let reports = [
        between_rights(300),
        idle_pair,
        with_other_baker,
        pending,
        retired,
    ]
    .map(|quiet| reports_lockout(quiet, Attribution::UnverifiedBakerHost));
    assert_eq!(reports, [false; 5]);
}

#[test]
fn a_key_without_rights_cannot_be_locked_out_r53() {
    let mut unregistered = healthy(3);
    let key = the_key(&mut unregistered);
    key.last_signed.clear();
    key.has_watermarks = false;
    key.baker = Some(BakerLink::Intended(hash(5000)));
    the_baker(&mut unregistered).registration.keys[0].hash = hash(1);
    assert!(!reports_lockout(unregistered, Attribution::Stranger));

    for name in ["pending key", "manager key that only votes"] {
        assert!(
            !reports_lockout(facts(name), Attribution::UnverifiedBakerHost),
            "{name}"
        );
    }
}
