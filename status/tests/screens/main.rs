//! Whole screens, from facts alone.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod cluster;
mod situations;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use status::{AlertState, Code, Cost, Facts, Outlook, Status, numbered, page};

use self::cluster::{dead, healthy, key};
use self::situations::SITUATIONS;

fn facts(name: &str) -> Facts {
    let mut facts = healthy(3);
    SITUATIONS
        .iter()
        .find(|(known, _)| *known == name)
        .unwrap()
        .1(&mut facts);
    facts
}

/// After a change of the wording, run this with `QUORATE_SCREENS=write`, and read the difference.
#[test]
fn each_situation_has_its_screen() {
    let screens = SITUATIONS.iter().map(|(name, _)| {
        let status = Status::new(facts(name));
        let codes: Vec<_> = status
            .problems()
            .iter()
            .map(|it| format!("{} {:?}", it.code.name(), it.cost))
            .collect();
        let screen = match *name {
            "healthy" | "dead node" => format!("{}\n\n", status.cluster_screen()),
            _ if name.starts_with("two bakers") => {
                format!("{}\n{}", status.keys[0].text, numbered(&status.problems()))
            }
            _ => format!("{}\n{}", status.signing.title, numbered(&status.problems())),
        };
        format!(
            "== {name}: {:?} [{}]\n{screen}",
            status.signing.outlook,
            codes.join(", ")
        )
    });
    let (screens, file) = (
        screens.collect::<String>(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/screens/screens.txt"),
    );
    if env::var("QUORATE_SCREENS").is_ok_and(|value| value == "write") {
        fs::write(file, &screens).unwrap();
    }
    let expected = fs::read_to_string(file).unwrap();
    screens
        .split("== ")
        .zip(expected.split("== "))
        .for_each(|(is, expected)| assert_eq!(is, expected));
    assert_eq!(screens.len(), expected.len());
}

#[test]
fn each_code_has_a_situation() {
    let problems = SITUATIONS
        .iter()
        .flat_map(|(name, _)| Status::new(facts(name)).problems());
    assert_eq!(
        problems.map(|it| it.code).collect::<BTreeSet<_>>(),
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
                .all(|it| it.commands.len() <= 1 || it.code == Code::Balancer),
            "{name}"
        );
    }
}

#[test]
fn each_alert_that_pages_stops_the_heartbeats() {
    let pages = [
        ("QuorateNoLeader", "two dead nodes"),
        ("QuorateOtherSigner", "other signer"),
        ("QuorateRival", "rival"),
        ("QuorateDenounced", "denounced"),
        ("QuorateSignsNothing", "attestations refused"),
        ("QuorateBakerStopped", "baker off"),
        ("QuorateMissesAttestations", "missed while signing"),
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

/// Returns the first and the last minute of each pause of the heartbeats in two days.
fn pauses(at: impl Fn(u64) -> &'static str) -> Vec<(u64, u64)> {
    let (mut phone, mut pauses) = (AlertState::default(), Vec::<(u64, u64)>::new());
    let all: Vec<_> = SITUATIONS
        .iter()
        .map(|(name, _)| (*name, Status::new(facts(name))))
        .collect();
    for quarter in 0..4 * 2880 {
        let status = &all.iter().find(|(name, _)| *name == at(quarter)).unwrap().1;
        if phone.pause_reason(status, quarter * 15_000).is_some() {
            match pauses.last_mut() {
                Some((_, last)) if *last + 1 >= quarter / 4 => *last = quarter / 4,
                _ => pauses.push((quarter / 4, quarter / 4)),
            }
        }
    }
    pauses
}

#[test]
fn the_phone_rings_once_a_day_for_what_costs_rewards_soon() {
    for (name, _) in SITUATIONS {
        let expected = match Status::new(facts(name))
            .problems()
            .first()
            .map(|it| it.cost)
        {
            Some(Cost::Stake | Cost::Now) => vec![(0, 2879)],
            Some(Cost::Soon) => vec![(15, 24), (1455, 1464)],
            Some(Cost::Later | Cost::Little | Cost::Nothing) | None => vec![],
        };
        assert_eq!(pauses(|_| name), expected, "{name}");
    }
}

#[test]
fn only_a_lasting_repair_starts_the_quarter_of_an_hour_again() {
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
    // The pause for one problem does not use up that for another.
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
fn a_node_of_an_earlier_version_shows_its_warnings() {
    let old = r#"{"version": "0.6.0", "me": 1, "warnings": ["the disk is slow"], "not_baking": "no key"}"#;
    let status: Status = serde_json::from_str(old).unwrap();
    assert_eq!(
        numbered(&status.problems()),
        "1. no key.\n\n2. the disk is slow.\n\n"
    );
}

/// Also writes the pages, so that a person can look at them.
#[test]
fn the_page_stays_small_with_5_nodes_and_1000_keys() {
    let mut large = healthy(5);
    large
        .enrolled
        .extend((1..1000).map(key).map(|key| (key.hash, key)));
    large
        .enrolled
        .values_mut()
        .skip(500)
        .for_each(|key| key.missing = 20);
    large.nodes[0].facts.unreachable.insert(3);
    dead(&mut large, 5);
    for (name, facts) in [
        ("large", large),
        ("refused", facts("attestations refused")),
        ("cut", facts("link cut")),
        ("bakers", facts("two bakers, one is off")),
    ] {
        let html = page(&Status::new(facts));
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
