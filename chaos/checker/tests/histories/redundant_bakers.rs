//! I25, and the reasons of I14 for several bakers. The mutants of the simulator break I26.

use checker::history::{Event, Kind};
use checker::{CheckResult, Invariant};

use crate::baker::Message;
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation};

fn preattestation(round: i32, choice: u8) -> Message {
    let mut message = Message::attestation_at(5, round, choice);
    (message.kind, message.bytes[0], message.bytes[37]) = (Kind::Preattestation, 0x12, 20);
    message
}

/// Each step has a client, its request, and whether that is signed.
fn run(steps: &[(u64, &Message, bool)]) -> CheckResult {
    let mut history = HistoryBuilder::new();
    history.push(Event::Bakers {
        key: history.baker.address.clone(),
    });
    for &(client, message, is_signed) in steps {
        history.client = client;
        let request = history.request(message);
        match is_signed {
            true => history.serve(request, message),
            false => drop(history.answered(request, 409, None)),
        }
    }
    history.heal_and_check()
}

#[test]
fn a_later_round_needs_the_consent_of_a_locked_baker() {
    let (attestation, later, other) = (
        &Message::attestation(5, 1),
        &preattestation(1, 2),
        &preattestation(1, 3),
    );
    assert_no_violation(&run(&[
        (1, attestation, true),
        (2, attestation, true),
        (1, later, false),
        (2, later, true),
    ]));
    assert_no_violation(&run(&[(2, later, true), (1, attestation, false)]));
    for steps in [
        &[(1, attestation, true), (2, later, true)][..],
        &[(2, later, true), (1, attestation, true)],
        &[
            (1, attestation, true),
            (2, attestation, true),
            (1, other, false),
            (2, later, true),
        ],
        &[(1, attestation, true), (2, later, true), (1, later, true)],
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
        (1, attestation, true),
        (2, later, false),
        (2, later, false),
    ]));

    for steps in [
        // A baker never waits for itself.
        &[(1, attestation, true), (1, later, false)][..],
        &[(1, later, true), (1, attestation, false)],
        // Both bakers have consented.
        &[
            (1, attestation, true),
            (2, attestation, true),
            (1, later, false),
            (2, later, false),
        ],
        // The preattestation is already signed.
        &[(1, attestation, true), (1, later, true), (2, later, false)],
    ] {
        assert_violation(
            &run(steps),
            Invariant::I14,
            "without an equal or higher request",
        );
    }
}

#[test]
fn the_first_proposal_of_a_level_waits_for_nobody() {
    for (level, round) in [(5, 0), (4, 1)] {
        let result = run(&[
            (1, &Message::attestation(level, 1), true),
            (2, &preattestation(round, 1), false),
        ]);
        assert_violation(
            &result,
            Invariant::I14,
            "without an equal or higher request",
        );
    }
}
