//! R55: severity decides every alert, through the monitoring pings and through Prometheus alike.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::{Value, json};
use status::{
    AlertState, BakerLink, Code, Facts, LowBakingPower, Problem, Severity, Status, Topic,
    severity_labels,
};

use crate::cluster::{HEAD, add_baker, dead, hash, healthy, level, the_misses, without_rights};
use crate::facts;
use crate::situations::SITUATIONS;

const RULES: &str = include_str!("../../../deploy/quorate.rules.yaml");
const DAY_MINUTES: u64 = 24 * 60;

/// Diagnoses the facts once a minute, as a node does. Returns the last status, and the minutes at
/// which the pings began to pause.
fn observe(minutes: u64, facts_at: impl Fn(u64) -> Facts) -> (Status, Vec<u64>) {
    let mut alerts = AlertState::default();
    let mut status = Status::default();
    let mut lasting = BTreeSet::new();
    let mut pauses = Vec::new();
    let mut was_paused = false;

    for minute in 0..=minutes {
        status = Status::new(Facts {
            lasting,
            ..facts_at(minute)
        });
        lasting = alerts.lasting_topics(&status, minute * 60_000);

        let is_paused = alerts.pause_reason(&status, minute * 60_000).is_some();
        if is_paused && !was_paused {
            pauses.push(minute);
        }
        was_paused = is_paused;
    }
    (status, pauses)
}

fn severity_after(minutes: u64, name: &str) -> Severity {
    let (status, _) = observe(minutes, |_| facts(name));
    status.problems()[0].severity
}

#[test]
fn whatever_will_stop_a_node_or_keeps_losing_blocks_alerts_r55() {
    for name in [
        "disks",
        "slow disk fills up",
        "battery and clock",
        "certificate ends next week",
        "three blocks lost",
        "allowance of a crashing baker",
        "allowance of a flaky DAL node",
        "cycle without rights",
        "next key of an unknown type",
        "only the leader has no octez-node",
    ] {
        assert_eq!(observe(60, |_| facts(name)).1, [15], "{name}");
    }
}

#[test]
fn a_broken_safeguard_alerts_unless_it_is_back_within_15_minutes_r55() {
    for name in [
        "octez-node off",
        "octez-node without a mempool",
        "count of misses blocked",
        "two bakers, one is off",
    ] {
        assert_eq!(severity_after(15, name), Severity::Later, "{name}");
        assert_eq!(severity_after(16, name), Severity::Soon, "{name}");
        assert_eq!(observe(60, |_| facts(name)).1, [31], "{name}");

        let restarts = |minute| facts(if minute % 20 < 10 { name } else { "healthy" });
        assert_eq!(observe(120, restarts).1, [0; 0], "{name}");
    }
}

#[test]
fn routine_and_accepted_conditions_never_alert_r55() {
    for name in [
        "small baker without a turn",
        "silent levels",
        "migration before the registration",
        "migration after the registration",
        "baker restarts during a migration",
        "occasional misses during a migration",
        "upgrade",
        "leader sends no records",
        "one block lost",
        "allowance after an outage",
        "new baker waits for its first rights",
        "three blocks lost yesterday",
        "slow disk",
        "far node",
        "no octez-node",
    ] {
        assert_eq!(observe(120, |_| facts(name)).1, [0; 0], "{name}");
    }
}

#[test]
fn each_bakers_problem_alerts_by_itself_and_a_problem_of_the_cluster_once_r55() {
    let power = LowBakingPower {
        mutez: 5,
        minimum_mutez: 6,
    };
    // The status lists only four problems of a kind.
    let (status, pauses) = observe(6 * 30, |minute| {
        let mut facts = facts("adoption");
        for number in 1..=6 {
            let is_low = minute >= u64::from(number) * 30 - 15;
            add_baker(&mut facts, number).low_baking_power = is_low.then_some(power);
        }
        facts
    });
    assert_eq!(pauses, [15, 30, 60, 90, 120, 150, 180]);

    let labels = severity_labels(&status);
    let count = |name, value: Option<&str>| {
        let has_label =
            |(key, text): &(&str, String)| *key == name && value.is_none_or(|value| value == text);
        labels
            .iter()
            .filter(|labels| labels.iter().any(has_label))
            .count()
    };
    assert_eq!(count("topic", Some("missed/rights")), 6);
    assert_eq!(count("topic", Some("new_protocol")), 1);
    assert_eq!(count("delegate", None), 6);
}

#[test]
fn beside_a_second_baker_every_problem_of_the_first_names_it_r55() {
    for (name, _) in SITUATIONS {
        let mut facts = facts(name);
        add_baker(&mut facts, 7);
        let first = facts.enrolled.get(&hash(0)).and_then(|key| key.baker);

        for problem in Status::new(facts).problems() {
            if problem.key == Some(hash(0)) && problem.code != Code::BlocksWithheld {
                assert_eq!(problem.delegate, first.map(BakerLink::address), "{name}");
            }
            let address = problem.delegate.map_or_default(|baker| baker.to_string());
            assert!(problem.diagnosis.contains(&address), "{name}: {problem}");
        }
    }
}

#[test]
fn a_small_baker_alerts_at_its_second_skipped_right_r55() {
    let mut facts = healthy(3);
    without_rights(&mut facts, 900);
    the_misses(&mut facts).last_age_s = Some(800);
    let mut skip_right = |depth: u32| {
        let misses = &mut the_misses(&mut facts).recent;
        misses.record([level(HEAD - depth)], true);
        let problem = Status::new(facts.clone()).problems()[0].clone();
        (problem.code, problem.severity)
    };

    assert_eq!(skip_right(140), (Code::BakerSilent, Severity::Later));
    // The first miss has left the list of recent ones by now.
    assert_eq!(skip_right(5), (Code::BakerSilent, Severity::Now));
}

#[test]
fn no_lasting_problem_delays_the_alert_for_a_dead_node_r55() {
    for (name, _) in SITUATIONS {
        let original = facts(name);
        if original.fault_tolerance != Some(1) || Status::new(original.clone()).not_baking.is_some()
        {
            continue;
        }

        let (_, pauses) = observe(60, |minute| {
            let mut facts = original.clone();
            if minute >= 45 {
                dead(&mut facts, 3);
            }
            facts
        });
        assert_eq!(pauses.last(), Some(&60), "{name}");
    }
}

/// Returns every problem at each severity that it starts with or escalates to.
fn all_problems() -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    for (name, _) in SITUATIONS {
        for minutes in [0, 16] {
            for problem in observe(minutes, |_| facts(name)).0.problems() {
                problems.insert(
                    (problem.code, Topic::of(&problem), problem.severity),
                    problem,
                );
            }
        }
    }

    let codes: BTreeSet<_> = problems.values().map(|problem| problem.code).collect();
    assert_eq!(codes, Code::ALL.iter().copied().collect());
    problems.into_values().collect()
}

/// Returns a status with no other problem, which could raise the alert in its place.
fn alone(problem: &Problem) -> Status {
    let not_baking = problem.stops_baking().then_some(&problem.diagnosis);
    let status = json!({ "problems": [problem], "not_baking": not_baking });

    let mut status: Status = serde_json::from_value(status).unwrap();
    status.facts.minute_ms = 60_000;
    status
}

fn paused_minutes_in_a_day(status: &Status) -> usize {
    let mut alerts = AlertState::default();
    (0..DAY_MINUTES)
        .filter_map(|minute| alerts.pause_reason(status, minute * 60_000))
        .count()
}

#[test]
#[ignore = "in test-rest; needs promtool"]
fn the_pings_and_prometheus_agree_with_the_severity_of_every_problem_r55() {
    let mut series = Vec::new();
    let mut expected = Vec::new();

    for (number, problem) in all_problems().iter().enumerate() {
        let (paused_minutes, alert) = match problem.severity {
            Severity::Stake | Severity::Now => (1440, Some("page")),
            Severity::Soon => (10, Some("ticket")),
            Severity::Later | Severity::Little | Severity::Nothing => (0, None),
        };
        let status = alone(problem);
        assert_eq!(
            paused_minutes_in_a_day(&status),
            paused_minutes,
            "{problem}"
        );

        let job = format!("job=\"quorate {number} {}\"", problem.code.name());
        for labels in severity_labels(&status) {
            let labels: String = labels
                .iter()
                .map(|(name, value)| format!(",{name}={value:?}"))
                .collect();
            series.push(json!({
                "series": format!("quorate_problem_severity{{{job}{labels}}}"),
                "values": format!("1x{DAY_MINUTES}"),
            }));
        }
        if let Some(alert) = alert {
            expected.push(json!({ "labels": format!("{{{job},severity={alert:?}}}"), "value": 1 }));
        }
    }

    let firing = r#"count by (job, severity) (ALERTS{alertstate="firing"})"#;
    evaluate_general_rules(&json!({
        "interval": "1m",
        "input_series": series,
        "promql_expr_test": [
            { "expr": firing, "eval_time": "4m", "exp_samples": [] },
            { "expr": firing, "eval_time": "16m", "exp_samples": expected },
            { "expr": firing, "eval_time": "1d", "exp_samples": expected },
        ],
    }));
}

/// Runs a `promtool` test against only those shipped rules that read the severity.
fn evaluate_general_rules(test: &Value) {
    const SEPARATOR: &str = "      - alert: ";
    let general: Vec<_> = RULES
        .split(SEPARATOR)
        .filter(|part| part.contains("\ngroups:") || part.contains("quorate_problem_severity"))
        .collect();
    let file = json!({ "rule_files": ["rules.yaml"], "tests": [test] });

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("rules.yaml"), general.join(SEPARATOR)).unwrap();
    fs::write(dir.path().join("test.yaml"), file.to_string()).unwrap();

    let output = test_kit::command("promtool")
        .args(["test", "rules", "test.yaml"])
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
