//! The automatic signature mode.

use rules::command::{AUTO_FORMAT, Action, ApplyOutcome, OperatorCommand, Refusal};
use rules::state::SignatureMode::{self, Auto, Deterministic, Recorded};

use crate::requests::{Agreed, block, enrollment, hash, level_round, message};

fn enrolled(mode: SignatureMode) -> Agreed {
    let mut enrollment = enrollment();
    enrollment.policy.signatures = mode;

    let mut agreed = Agreed::empty();
    agreed.command(OperatorCommand::Format {
        format: AUTO_FORMAT,
    });
    agreed.command(OperatorCommand::Enroll(Box::new(enrollment)));
    agreed
}

fn deterministic(level: u32, payload: u8) -> Action {
    Action::AdvanceDeterministic {
        baker: None,
        advance: block(level_round(level, 0), message(payload)),
    }
}

fn granted(signatures: SignatureMode) -> ApplyOutcome {
    ApplyOutcome::Granted {
        digest: message(1),
        signatures,
    }
}

#[test]
fn the_first_entry_fixes_the_mode_and_the_message_p2() {
    let mut agreed = enrolled(Auto);
    assert_eq!(agreed.action(deterministic(5, 1)), granted(Deterministic));
    assert_eq!(agreed.ask((5, 0), 1), granted(Deterministic));
    assert!(matches!(
        agreed.record((5, 0), 1, 1),
        ApplyOutcome::Refused(_)
    ));

    let conflict = ApplyOutcome::Refused(Refusal::Conflict {
        level_round: level_round(5, 0),
    });
    assert_eq!(agreed.ask((5, 0), 2), conflict);
    assert_eq!(agreed.action(deterministic(5, 2)), conflict);

    assert_eq!(agreed.ask((6, 0), 1), granted(Recorded));
    assert_eq!(agreed.action(deterministic(6, 1)), granted(Recorded));
}

#[test]
fn a_recorded_key_ignores_the_proposed_mode() {
    assert_eq!(
        enrolled(Recorded).action(deterministic(5, 1)),
        granted(Recorded)
    );
}

#[test]
fn a_disabled_key_is_not_used_for_a_retry_p3() {
    let mut agreed = enrolled(Auto);
    agreed.action(deterministic(5, 1));
    agreed.command(OperatorCommand::Disable {
        key: hash(),
        generation: 1,
    });
    assert_eq!(
        agreed.action(deterministic(5, 1)),
        ApplyOutcome::Refused(Refusal::Disabled)
    );
}
