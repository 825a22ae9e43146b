//! Tests the rules for redundant bakers that share one key.
//!
//! Most tests are traces of comma-separated steps. `B pre 1.2 Y: waits for A` means that baker B
//! requests a preattestation of payload Y at level 1, round 2, and is refused for the reason after
//! the colon. A step without a colon must succeed.

use proptest::prelude::*;
use rules::command::{Action, ApplyOutcome, OperatorCommand, Record, Refusal};
use tezos::Kind;

use crate::requests::bakers::{authorize, baker, request};
use crate::requests::{Cluster, enrollment, hash, signature};

fn cluster_with_bakers(names: &str) -> Cluster {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.command(OperatorCommand::Format { format: 3 });
    cluster.edit(authorize(names));
    cluster
}

/// Runs each named trace with bakers A and B, both with and without recording the signatures.
fn run_traces(traces: &[(&str, &str)]) {
    for (name, steps) in traces {
        for record_signatures in [false, true] {
            let mut cluster = cluster_with_bakers("AB");
            for step in steps.split(", ") {
                let (action, expected) = step.split_once(": ").unwrap_or((step, ""));
                let outcome = run_step(&mut cluster, action, record_signatures);
                assert_eq!(refusal_label(outcome), expected, "{name}: {step}");
            }
        }
    }
}

fn run_step(cluster: &mut Cluster, action: &str, record_signature: bool) -> ApplyOutcome {
    let outcome = match action.split_once(' ').unwrap() {
        ("authorize", names) => cluster.edit(authorize(names)),
        ("disable", _) => cluster.disable(),
        ("close", level) => cluster.raise(Some(Kind::Preattestation), level.parse().unwrap()),
        _ => cluster.apply(request(action)),
    };

    if record_signature && matches!(outcome, ApplyOutcome::Granted { .. }) {
        let advance = request(action).advance().unwrap().clone();
        cluster.apply(Action::Record(Record {
            advance,
            signature: signature(1),
        }));
    }
    outcome
}

fn refusal_label(outcome: ApplyOutcome) -> String {
    let ApplyOutcome::Refused(refusal) = outcome else {
        return String::new();
    };

    match refusal {
        Refusal::WaitsForBaker { baker: other, .. } => {
            let name = "ABC".chars().find(|name| baker(*name).hash() == other);
            format!("waits for {}", name.unwrap())
        }
        Refusal::OtherBaker {
            is_same_round: true,
            ..
        } => "taken".to_owned(),
        Refusal::OtherBaker { .. } => "late".to_owned(),
        // Use the variant's name.
        other => format!("{other:?}").split(' ').next().unwrap().to_owned(),
    }
}

/// A model of Octez found these traces. Each breaks a lock or forks the chain under a weaker rule.
#[test]
fn traces_that_would_break_a_consensus_lock_are_refused_r47() {
    run_traces(&[
        ("no rule", "B pre 1.1 Y, A att 1.0 X: late"),
        (
            "first come, with repeats",
            "A pre 1.0 X, A att 1.0 X, A pre 1.1 Y, B att 1.0 X: late",
        ),
        (
            "repeat not noted",
            "A att 1.0 X, B att 1.0 X, A pre 1.1 Y: waits for B",
        ),
        (
            "late attestation given",
            "A att 1.0 X, A pre 1.1 Y, A att 1.0 X, B att 1.0 X: late",
        ),
        (
            "any bytes consent",
            "A att 1.0 X, B att 1.1 Y, A pre 1.1 X: waits for B, B pre 1.1 Y: waits for A",
        ),
        (
            "one consent is enough",
            "A att 1.0 X, B att 1.1 Y, B pre 1.1 Y: waits for A",
        ),
        (
            "later level ignored",
            "A att 1.0 X, A att 2.0 X, B pre 1.1 Y: waits for A",
        ),
        (
            "fork without a rule",
            "A pre 1.0 X, A att 1.0 X, B pre 1.1 Y: waits for A, B att 1.1 Y",
        ),
        (
            "fork with repeats",
            "A pre 1.0 X, A att 1.0 X, A pre 1.1 Y, B att 1.0 X: late, A att 1.1 Y",
        ),
    ]);
}

#[test]
fn refusal_blames_another_baker_only_if_that_baker_is_ahead() {
    run_traces(&[
        (
            "raised by an operator",
            "A pre 1.0 X, close 5, B pre 1.0 X: BelowWatermark",
        ),
        (
            "raised by a removed baker",
            "authorize ABC, A pre 1.0 X, C pre 2.0 X, authorize AB, B pre 1.0 X: BelowWatermark",
        ),
        ("really ahead", "A pre 2.0 X, close 5, B pre 1.0 X: late"),
    ]);
}

#[test]
fn bakers_that_agree_get_every_vote() {
    run_traces(&[
        (
            "first round",
            "A pre 1.0 X, A att 1.0 X, B pre 1.0 X, B att 1.0 X",
        ),
        ("lost preattestation", "A att 1.0 X, B pre 1.0 X"),
        (
            "first proposal",
            "A att 1.0 X, B att 1.0 X, A pre 2.3 X, A att 2.3 X, B pre 2.3 X, B att 2.3 X",
        ),
        (
            "second round",
            "A att 1.0 X, B att 1.0 X, A pre 1.1 Y: waits for B, A att 1.1 Y, B pre 1.1 Y, \
             A pre 1.1 Y",
        ),
        (
            "dead baker",
            "A att 1.0 X, B pre 1.1 Y: waits for A, B att 1.1 Y, B att 2.0 X, B pre 2.1 Y",
        ),
        (
            "delay",
            "A att 1.0 X, B att 1.0 X, A pre 1.2 Y: waits for B, A pre 1.1 X: waits for B, \
             B pre 1.2 Y",
        ),
        (
            "three",
            "authorize ABC, A att 1.0 X, B att 1.0 X, A pre 1.1 Y: waits for B, \
             C pre 1.1 Y: waits for B, B pre 1.1 Y",
        ),
        (
            "closed preattestations",
            "close 9, A att 1.0 X, B att 1.0 X, B pre 1.1 X: BelowWatermark",
        ),
    ]);
}

#[test]
fn a_conflict_is_reported_only_against_the_same_bakers_requests() {
    run_traces(&[
        (
            "blocks",
            "A block 1.0 X, B block 1.0 Y: taken, A block 1.0 Y: Conflict, A block 2.0 X, \
             B block 1.1 Y: late",
        ),
        (
            "DAL bits",
            "A att 1.0 X, B att 1.0 Y: taken, B att 1.0 X, B att 1.0 Y: Conflict",
        ),
        (
            "old request",
            "A att 2.0 X, B att 2.0 X, A att 1.0 X: BelowWatermark",
        ),
        (
            "disabled",
            "A att 1.0 X, A pre 1.1 X, disable it, B pre 1.2 Y: Disabled, B att 1.0 X: Disabled",
        ),
    ]);
}

#[test]
fn baker_records_follow_changes_to_the_authorized_keys() {
    run_traces(&[
        (
            "added",
            "authorize A, - att 1.0 X, - pre 1.1 X, authorize AB, B pre 1.2 Y: waits for A, \
             B att 1.0 X: late",
        ),
        ("added during a request", "- att 1.0 X: NotAuthenticated"),
        (
            "removed",
            "A att 1.0 X, authorize BC, B pre 1.1 Y, A att 1.1 Y: BadAuthentication",
        ),
        (
            "forgotten with its key",
            "B pre 1.1 Y, A att 1.0 X: late, authorize A, - att 1.0 X",
        ),
        (
            "one is left",
            "A att 1.0 X, authorize B, B pre 1.1 Y, - pre 1.2 Y",
        ),
        (
            "one key twice",
            "authorize AA, - block 1.0 X, A block 1.0 Y: Conflict",
        ),
    ]);
}

#[test]
fn format_2_neither_coordinates_nor_records_bakers_r36() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.command(OperatorCommand::Format { format: 2 });
    for (names, text) in [("A", "- att 1.0 X"), ("AB", "- pre 1.1 Y")] {
        cluster.edit(authorize(names));
        std::assert_matches!(cluster.apply(request(text)), ApplyOutcome::Granted { .. });
    }

    let refusal = Refusal::FormatNotAgreed {
        format: 3,
        agreed: 2,
    };
    assert_eq!(
        cluster.apply(request("A att 2.0 X")),
        ApplyOutcome::Refused(refusal)
    );
    assert!(cluster.state.keys[&hash()].bakers.is_empty());
}

#[test]
fn a_preattestation_that_was_already_granted_needs_no_new_consent() {
    run_traces(&[("retry", "A pre 1.1 X, B att 1.1 X, A pre 1.1 X")]);
}

#[test]
fn consent_applies_only_to_the_round_it_was_given_for_r47() {
    run_traces(&[(
        "next round",
        "A att 1.0 X, B att 1.0 X, A pre 1.1 Y: waits for B, B pre 1.2 Y: waits for A",
    )]);
}

proptest! {
    #[test]
    fn an_idle_second_baker_changes_no_outcome(
        steps in prop::collection::vec("(block|pre|att) [1-3]\\.[0-2] [XY]", 0..40),
    ) {
        let mut single = cluster_with_bakers("A");
        let mut redundant = cluster_with_bakers("AB");

        for step in steps {
            prop_assert_eq!(
                single.apply(request(&format!("- {step}"))),
                redundant.apply(request(&format!("A {step}")))
            );
        }
    }
}
