//! Tests the diagnosis and its presentation, starting from handwritten facts.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod advice;
mod alerts;
mod balancers;
mod cluster;
mod cycles;
mod headlines;
mod problem_log;
mod rendering;
mod situations;
mod strangers;
mod text;

use rules::names::Version;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{env, fs};

use rules::NodeId;
use status::{AlertState, Code, Facts, Outlook, Problem, Severity, Status, page};

use self::cluster::{add_baker, dead, hash, healthy};
use self::situations::SITUATIONS;

fn facts(name: &str) -> Facts {
    let (_, apply) = SITUATIONS.iter().find(|(known, _)| *known == name).unwrap();
    let mut facts = healthy(3);
    apply(&mut facts);
    facts
}

fn snapshot(name: &str) -> String {
    let status = Status::new(facts(name));
    let problems = status.problems();
    let codes: Vec<_> = problems
        .iter()
        .map(|problem| format!("{} {:?}", problem.code.name(), problem.severity))
        .collect();

    let text = rendering::plain_text(&status, 80, name == "dead node");
    let screen = match name {
        "healthy" | "dead node" => format!("{text}\n{}\n\n", status.cluster_screen()),
        "baker off for three levels"
        | "attestations refused"
        | "two dead nodes"
        | "three blocks lost"
        | "second customer's baker is off"
        | "silent levels" => format!("{text}\n"),
        _ => {
            let (top, rest) = text.split_once("\nNODE ").unwrap_or((&text, ""));
            let notes = rest.split("\n\n").filter(|part| part.contains(". [note] "));
            let top = notes.fold(top.to_owned(), |top, note| format!("{top}\n{note}\n"));
            if name.starts_with("two bakers") {
                format!("{top}{}\n\n", status.keys[0].text)
            } else if name.starts_with("allowance") {
                let (_, key) = rest.split_once(" blocks\n").unwrap();
                format!("{top}{}\n", key.split_once("  Last ").unwrap().0)
            } else {
                format!("{top}\n")
            }
        }
    };
    format!(
        "== {name}: {:?} [{}]\n{screen}",
        status.signing.outlook,
        codes.join(", ")
    )
}

/// After changing a message, run this with `QUORATE_SCREENS=write` and review the diff.
#[test]
fn each_situation_has_its_screen() {
    let screens: String = SITUATIONS.iter().map(|(name, _)| snapshot(name)).collect();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/screens/screens.txt");
    if env::var("QUORATE_SCREENS").is_ok_and(|value| value == "write") {
        fs::write(file, &screens).unwrap();
    }

    let expected = fs::read_to_string(file).unwrap();
    for (actual, expected) in screens.split("== ").zip(expected.split("== ")) {
        assert_eq!(actual, expected);
    }
    assert_eq!(screens.len(), expected.len());
}

#[test]
fn each_code_has_a_situation() {
    let problems = SITUATIONS
        .iter()
        .flat_map(|(name, _)| Status::new(facts(name)).problems());
    assert_eq!(
        problems
            .map(|problem| problem.code)
            .collect::<BTreeSet<_>>(),
        Code::ALL.iter().copied().collect()
    );
}

#[test]
fn an_unauthenticated_report_of_removal_hides_no_risk_of_slashing() {
    for name in ["other signer", "rival", "old node"] {
        let reported = Facts {
            removal: facts("replaced node returns").removal,
            ..facts(name)
        };
        assert_eq!(
            Status::new(reported).problems()[0],
            Status::new(facts(name)).problems()[0],
            "{name}"
        );
    }
}

#[test]
fn a_superseded_cluster_lists_the_competing_cluster_before_a_denunciation() {
    let mut facts = facts("given way");
    add_baker(&mut facts, 1).denunciations = 1;
    facts.enrolled.get_mut(&hash(1)).unwrap().enabled = false;

    let problems = Status::new(facts).problems();
    let codes: Vec<_> = problems.iter().map(|problem| problem.code).collect();
    assert_eq!(codes, [Code::Rival, Code::Denounced]);
}

#[test]
fn a_denunciation_stays_with_the_active_key_after_a_rotation() {
    let mut facts = facts("denounced");
    let mut second = facts.enrolled.values().next().unwrap().clone();
    second.hash = hash(2);
    facts.enrolled.insert(second.hash, second);
    // The retired key comes first in every list.
    facts.enrolled.values_mut().next().unwrap().enabled = false;
    let last = *facts.enrolled.keys().next_back().unwrap();

    let problem = &Status::new(facts).problems()[0];
    assert_eq!((problem.code, problem.key), (Code::Denounced, Some(last)));
}

#[test]
fn an_unreadable_list_of_keys_alerts_once_for_all_bakers() {
    let mut facts = facts("healthy");
    for number in 1..=3 {
        add_baker(&mut facts, number).keys_error = Some("unexpected response".to_owned());
    }

    let mut problems = Status::new(facts).problems();
    problems.retain(|problem| problem.code == Code::NotWatched);
    assert_eq!(
        Vec::from_iter(problems.iter().map(|it| it.delegate)),
        [None]
    );
}

#[test]
fn a_silent_baker_is_listed_before_an_unreachable_node() {
    let mut facts = facts("baker off for a moment");
    dead(&mut facts, 3);

    let overview = status::Overview::new(&Status::new(facts));
    assert_eq!(overview.problems[0].code, Code::BakerSilent);
    assert_eq!(overview.problems[1].code, Code::NodeSilent);
}

#[test]
fn the_misses_of_an_outage_do_not_hide_the_signer_that_took_over() {
    let status = Status::new(facts("paused after a gap with misses"));
    let advice = status.not_baking.unwrap();
    assert!(advice.contains("stop that signer now"), "{advice}");
}

#[test]
fn green_has_no_problem_that_costs_rewards() {
    for (name, _) in SITUATIONS {
        let status = Status::new(facts(name));
        assert!(
            status.signing.outlook != Outlook::Good || status.warnings.is_empty(),
            "{name}"
        );
        assert!(
            status
                .problems()
                .iter()
                .all(|problem| problem.commands.len() <= 1 || problem.code == Code::Balancer),
            "{name}"
        );
    }
}

#[test]
fn every_paging_alert_also_suspends_monitoring_pings() {
    let pages = [
        (
            "QuorateUrgentProblem",
            "old signer fails during a migration",
        ),
        ("QuorateNoLeader", "two dead nodes"),
        ("QuorateOtherSigner", "other signer"),
        ("QuorateRival", "rival"),
        ("QuorateDenounced", "denounced"),
        ("QuorateSignsNothing", "attestations refused"),
        ("QuorateBakerStopped", "baker off"),
        ("QuorateConflict", "second baker"),
        ("QuorateOldNodes", "old node"),
        ("QuorateCertificateEnds", "certificate ends today"),
        ("QuorateUnknownMessage", "new protocol has started"),
        ("QuorateDeactivated", "deactivated"),
    ];
    let alerts = include_str!("../../../deploy/quorate.rules.yaml")
        .split("- alert: ")
        .skip(1);
    let alerts = alerts
        .filter(|rule| rule.contains("severity: page"))
        .map(|rule| rule.lines().next().unwrap());
    assert_eq!(
        alerts.collect::<BTreeSet<_>>(),
        pages.iter().map(|(alert, _)| *alert).collect()
    );
    for (alert, name) in pages {
        assert!(
            AlertState::default()
                .pause_reason(&Status::new(facts(name)), 0)
                .is_some(),
            "{alert}"
        );
    }
}

/// Simulates two days in quarter-minute steps, and returns the first and last minute of each pause
/// in the monitoring pings.
fn pauses(situation_at: impl Fn(u64) -> &'static str) -> Vec<(u64, u64)> {
    let statuses: BTreeMap<_, _> = SITUATIONS
        .iter()
        .map(|(name, _)| (*name, Status::new(facts(name))))
        .collect();

    let mut alerts = AlertState::default();
    let mut pauses = Vec::<(u64, u64)>::new();
    for quarter in 0..4 * 2880 {
        let status = &statuses[situation_at(quarter)];
        if alerts.pause_reason(status, quarter * 15_000).is_some() {
            match pauses.last_mut() {
                Some((_, last)) if *last + 1 >= quarter / 4 => *last = quarter / 4,
                _ => pauses.push((quarter / 4, quarter / 4)),
            }
        }
    }
    pauses
}

#[test]
fn imminent_problems_trigger_an_alert_once_a_day() {
    for (name, _) in SITUATIONS {
        let expected = match Status::new(facts(name))
            .problems()
            .first()
            .map(|problem| problem.severity)
        {
            Some(Severity::Stake | Severity::Now) => vec![(0, 2879)],
            Some(Severity::Soon) => vec![(15, 24), (1455, 1464)],
            Some(Severity::Later | Severity::Little | Severity::Nothing) | None => vec![],
        };
        assert_eq!(pauses(|_| name), expected, "{name}");
    }
}

#[test]
fn an_unrelated_problem_does_not_delay_the_alert_for_a_dead_node() {
    let dies_after_an_hour = |quarter| {
        if quarter < 4 * 60 {
            "two bakers of a shared key"
        } else {
            "dead node"
        }
    };
    assert_eq!(pauses(dies_after_an_hour)[..2], [(15, 24), (75, 84)]);
}

#[test]
fn only_a_lasting_recovery_restarts_the_grace_period() {
    let reboots = |quarter| {
        if quarter % 64 < 56 {
            "dead node"
        } else {
            "healthy"
        }
    };
    assert_eq!(pauses(reboots), []);
    let crashes = |quarter| {
        if quarter % 8 < 7 {
            "dead node"
        } else {
            "healthy"
        }
    };
    assert_eq!(pauses(crashes), [(15, 24), (1455, 1464)]);
    assert_eq!(
        pauses(|quarter| if quarter < 400 {
            "dead node"
        } else {
            "disk hangs"
        }),
        [(15, 24), (1455, 1464)]
    );

    // Each unrelated problem gets its own pause.
    let both = pauses(|quarter| {
        if quarter < 400 {
            "adoption"
        } else {
            "dead node"
        }
    });
    assert_eq!(both, [(15, 24), (115, 124), (1555, 1564)]);
}

#[test]
fn a_local_node_that_is_too_old_never_looks_healthy_r34() {
    let current = Version::current();
    let oldest = Version::oldest_supported();
    for (version, is_too_old) in [
        (&*current, false),
        (&*oldest, false),
        ("0.100.0", false),
        ("0.9.0", true),
        ("nightly", true),
        ("", true),
    ] {
        let mut status = Status::new(healthy(3));
        status.facts.version = version.to_owned();
        status.report_unsupported_version();

        let is_reported = |problem: &Problem| problem.code == Code::OtherVersion;
        let problems = status.problems();
        assert_eq!(problems.iter().any(is_reported), is_too_old, "{version}");
        assert_eq!(
            status.signing.outlook != Outlook::Good,
            is_too_old,
            "{version}"
        );
    }
}

#[test]
fn the_oldest_supported_version_is_the_one_that_ci_tests_r34() {
    let tested = test_kit::releases::Release::previous().version;
    assert_eq!(&*Version::oldest_supported(), tested);
}

/// Also saves the pages for visual inspection.
#[test]
fn the_page_stays_small_with_5_nodes_and_1000_keys() {
    let mut large = healthy(5);
    for number in 1..1000 {
        add_baker(&mut large, number).misses.streak.count = if number < 500 { 0 } else { 20 };
    }
    large.nodes[0].facts.unreachable.insert(NodeId(3));
    dead(&mut large, 5);
    for (name, facts) in [
        ("large", large),
        ("refused", facts("attestations refused")),
        ("cut", facts("link cut")),
        ("stopped", facts("baker off for a moment")),
        ("dead", facts("dead node")),
        ("bakers", facts("two bakers, one is off")),
    ] {
        let html = page(&Status::new(facts), "noon");
        assert!(
            html.len() < 80_000 && !html.contains("<script"),
            "{name}: {}",
            html.len()
        );
        assert_eq!(html.contains("(and 496 more like it)"), name == "large");
        assert_eq!(
            html.matches("<rect").count(),
            if name == "bakers" { 2 } else { 0 }
        );
        fs::write(
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.html")),
            html,
        )
        .unwrap();
    }
}
