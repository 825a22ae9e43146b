//! Runs every theme and every saved seed, and checks that a seed reproduces its history.

use std::env;
use std::io::{self, Write as _};
use std::process::Command;
use std::time::Duration;

use chaos::sim::coverage::Counts;
use chaos::sim::rivals;
use chaos::sim::saved_seed::{self, SavedSeed};
use chaos::sim::schedule::{Outcome, Schedule};
use chaos::sim::theme::{DRILL_COUNT, Theme};
use clap::ValueEnum as _;
use rules::mutant::Mutant;

const SPAN: Duration = Duration::from_secs(10);

fn failures(outcome: &Outcome) -> String {
    let violations = outcome.result.violations.iter();
    let violations = violations.map(|violation| {
        format!(
            "{:?} at {} us: {}",
            violation.invariant, violation.at_us, violation.text
        )
    });
    let unexplained = outcome.unexplained.iter().cloned();
    violations.chain(unexplained).collect::<Vec<_>>().join("\n")
}

/// Covers R1-R11, R13-R16, R18-R21, R23, R25, R30, R31 and R33. `make test-all` also runs 200
/// seeds with `quorate-chaos sim`.
#[test]
fn every_theme_upholds_all_invariants_r19() {
    for theme in Theme::value_variants() {
        let schedule = Schedule {
            seed: 77,
            fault_duration: SPAN,
            theme: Some(*theme),
        };

        let outcome = schedule.run();
        assert!(outcome.is_ok(), "{theme:?}: {}", failures(&outcome));
        assert!(outcome.counts.get("answer: signed") > 0, "{theme:?}");
    }
}

#[test]
fn no_block_is_signed_beside_another_signer_or_withheld_in_vain_r24() {
    // I28 recognizes a withheld block by its message.
    assert!(status::WITHHELD_BLOCK_MARKER.contains(checker::history::WITHHELD_MARKER));

    let mut counts = Counts::default();
    for seed in 1..=6 {
        let schedule = Schedule {
            seed,
            fault_duration: SPAN,
            theme: Some(Theme::LookBack),
        };

        let outcome = schedule.run();
        assert!(outcome.is_ok(), "seed {seed}: {}", failures(&outcome));
        counts.add(&outcome.counts);
    }
    assert!(counts.get("look-back: key paused") > 0, "{counts}");
}

#[test]
#[ignore = "in test-rest"]
fn every_drill_reaches_its_expected_outcome_r18() {
    for seed in 1..=DRILL_COUNT {
        let schedule = Schedule {
            seed,
            fault_duration: SPAN,
            theme: Some(Theme::Drills),
        };

        let outcome = schedule.run();
        assert!(outcome.is_ok(), "seed {seed}: {}", failures(&outcome));
    }
}

/// The seeds above `COUNT` repeat the first scenarios with threshold keys.
#[test]
#[ignore = "in test-rest"]
fn only_one_of_two_clusters_signs_r12() {
    for seed in 1..rivals::COUNT + 5 {
        let schedule = Schedule {
            seed,
            fault_duration: SPAN,
            theme: Some(Theme::Rivals),
        };

        let outcome = schedule.run();
        assert!(outcome.is_ok(), "seed {seed}: {}", failures(&outcome));
    }
}

/// Also checks coverage, because attacks that all fail for unrelated reasons would prove nothing.
#[test]
#[ignore = "in test-rest"]
fn byzantine_node_double_signs_only_with_requests_from_two_bakers() {
    let mut counts = Counts::default();
    let attacks = [
        "byzantine node: peer accepted its status message",
        "byzantine node: peer accepted its log",
        "byzantine node: peer accepted its membership",
        "byzantine node: peer accepted its snapshot",
        "byzantine node: refused by an honest leader",
        "byzantine node: denied a partial signature",
        "byzantine node: double signed with two bakers as expected",
    ];

    for seed in 1..=100 {
        let schedule = Schedule {
            seed,
            fault_duration: SPAN,
            theme: Some(Theme::Traitor),
        };

        let outcome = schedule.run();
        assert!(outcome.is_ok(), "seed {seed}: {}", failures(&outcome));

        counts.add(&outcome.counts);
        if attacks.iter().all(|attack| counts.get(attack) > 0) {
            return;
        }
    }
    panic!("some attack outcomes never occurred: {counts}");
}

#[test]
#[ignore = "in test-rest"]
fn every_saved_seed_upholds_all_invariants() {
    let all = SavedSeed::all(&saved_seed::directory()).unwrap();
    assert!(!all.is_empty());

    for (name, saved) in all {
        let outcome = saved.run();
        assert!(
            outcome.is_ok(),
            "{name} ({}): {}",
            saved.description,
            failures(&outcome)
        );
    }
}

/// Each schedule catches a mutant that CI's other seeds of that theme miss. CI doesn't build the
/// mutants, but would fail here if someone introduced such a bug by accident.
#[test]
#[ignore = "in test-rest"]
fn every_seed_that_exposes_a_rare_bug_upholds_all_invariants() {
    let schedules = [
        (Theme::Bakers, 54, Mutant::LaterLevelIgnored),
        (Theme::Drills, 24, Mutant::SearchConfirmsLeader),
        (Theme::Elections, 5, Mutant::OwnSignatureAccused),
        (Theme::Operators, 3, Mutant::RecordNotGated),
        (Theme::Restarts, 21, Mutant::RestartTrustsPageCache),
        (Theme::Traitor, 3, Mutant::OperationWithShare),
        (Theme::Traitor, 4, Mutant::PartBeforeApplied),
    ];

    for (theme, seed, mutant) in schedules {
        let schedule = Schedule {
            seed,
            fault_duration: SPAN,
            theme: Some(theme),
        };

        let outcome = schedule.run();
        assert!(
            outcome.is_ok(),
            "{theme:?} seed {seed}, which catches {mutant:?}: {}",
            failures(&outcome)
        );
    }
}

/// The seed that a second process of this test must run.
const CHILD_SEED: &str = "QUORATE_CHAOS_SIMULATION_SEED";

#[test]
#[ignore = "in test-rest"]
fn a_seed_gives_the_same_history_in_every_process() {
    let schedule = |seed| Schedule {
        seed,
        fault_duration: SPAN,
        theme: None,
    };

    if let Ok(seed) = env::var(CHILD_SEED) {
        let outcome = schedule(seed.parse().unwrap()).run();
        writeln!(io::stdout(), "trace:{}:", outcome.history_hash).unwrap();
        return;
    }

    for seed in [1, 2, 3] {
        let outcome = schedule(seed).run();
        let child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "--include-ignored", "--nocapture"])
            .arg("a_seed_gives_the_same_history_in_every_process")
            .env(CHILD_SEED, seed.to_string())
            .output()
            .unwrap();

        let output = String::from_utf8(child.stdout).unwrap();
        let trace = output
            .split("trace:")
            .nth(1)
            .and_then(|rest| rest.split(':').next());
        assert_eq!(
            trace,
            Some(outcome.history_hash.as_str()),
            "seed {seed}: {output}"
        );
        assert_ne!(
            outcome.history_hash,
            schedule(seed + 1000).run().history_hash
        );
    }
}
