//! Tests for redundant bakers: I25, and the extra refusals that I14 accepts. I26 is covered by the
//! simulator's mutants.

use checker::history::Event;
use checker::{CheckResult, Invariant};

use self::Outcome::{Refused, Signed};
use crate::baker::Message;
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation};

fn preattestation(round: i32, payload: u8) -> Message {
    Message::preattestation_at(5, round, payload)
}

#[derive(Clone, Copy)]
enum Outcome {
    Signed,
    Refused,
}

/// Checks a history in which each step is a client, its request and the outcome.
fn run(steps: &[(u64, &Message, Outcome)]) -> CheckResult {
    let mut history = HistoryBuilder::new();
    history.push(Event::Bakers {
        key: history.baker.address.clone(),
    });

    for &(client, message, outcome) in steps {
        history.client = client;
        let request = history.request(message);
        match outcome {
            Signed => history.serve(request, message),
            Refused => {
                history.answered(request, 409, None);
            }
        }
    }
    history.heal_and_check()
}

#[test]
fn a_later_round_needs_the_consent_of_a_locked_baker() {
    let attestation = &Message::attestation(5, 1);
    let later = &preattestation(1, 2);
    let other = &preattestation(1, 3);

    assert_no_violation(&run(&[
        (1, attestation, Signed),
        (2, attestation, Signed),
        (1, later, Refused),
        (2, later, Signed),
    ]));
    assert_no_violation(&run(&[(2, later, Signed), (1, attestation, Refused)]));

    for steps in [
        &[(1, attestation, Signed), (2, later, Signed)][..],
        &[(2, later, Signed), (1, attestation, Signed)],
        &[
            (1, attestation, Signed),
            (2, attestation, Signed),
            (1, other, Refused),
            (2, later, Signed),
        ],
        &[
            (1, attestation, Signed),
            (2, later, Signed),
            (1, later, Signed),
        ],
    ] {
        assert_violation(
            &run(steps),
            Invariant::I25,
            "without the consent of baker 1",
        );
    }
}

#[test]
fn only_another_baker_without_consent_justifies_a_refusal() {
    let attestation = &Message::attestation(5, 1);
    let later = &preattestation(1, 2);
    assert_no_violation(&run(&[
        (1, attestation, Signed),
        (2, later, Refused),
        (2, later, Refused),
    ]));

    for steps in [
        // A baker never waits for itself.
        &[(1, attestation, Signed), (1, later, Refused)][..],
        &[(1, later, Signed), (1, attestation, Refused)],
        // Both bakers have consented.
        &[
            (1, attestation, Signed),
            (2, attestation, Signed),
            (1, later, Refused),
            (2, later, Refused),
        ],
        // The preattestation is already signed.
        &[
            (1, attestation, Signed),
            (1, later, Signed),
            (2, later, Refused),
        ],
    ] {
        assert_violation(&run(steps), Invariant::I14, "no conflicting request");
    }
}

#[test]
fn a_preattestation_needs_no_consent_if_no_baker_can_be_locked() {
    for (level, round) in [(5, 0), (4, 1)] {
        let result = run(&[
            (1, &Message::attestation(level, 1), Signed),
            (2, &preattestation(round, 1), Refused),
        ]);
        assert_violation(&result, Invariant::I14, "no conflicting request");
    }
}
