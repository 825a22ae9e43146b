//! The automatic signature mode.

use rules::command::{AUTO_MODE_FORMAT, Action, ApplyOutcome, Edit, OperatorCommand, Refusal};
use rules::state::SignatureMode::{self, Auto, Deterministic, Recorded};

use crate::requests::{Cluster, block, enrollment, enrollment_with, hash, level_round, message};

fn enrolled(mode: SignatureMode) -> Cluster {
    let mut enrollment = enrollment();
    enrollment.policy.signatures = mode;

    let mut cluster = Cluster::empty();
    cluster.command(OperatorCommand::Format {
        format: AUTO_MODE_FORMAT,
    });
    cluster.command(OperatorCommand::Enroll(Box::new(enrollment)));
    cluster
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
fn the_automatic_mode_needs_format_4_r36() {
    let too_early = ApplyOutcome::Refused(Refusal::FormatNotAgreed {
        format: 4,
        agreed: 1,
    });

    let automatic = enrollment_with(|policy| policy.signatures = Auto);
    let enroll = OperatorCommand::Enroll(Box::new(automatic));
    assert_eq!(Cluster::empty().command(enroll), too_early);

    let edit = Edit {
        signatures: Some(Auto),
        ..Edit::default()
    };
    assert_eq!(Cluster::with_key(enrollment()).edit(edit), too_early);
}

#[test]
fn the_first_entry_fixes_the_mode_and_the_message_p2() {
    let mut cluster = enrolled(Auto);
    assert_eq!(cluster.apply(deterministic(5, 1)), granted(Deterministic));
    assert_eq!(cluster.request_block((5, 0), 1), granted(Deterministic));
    std::assert_matches!(cluster.record((5, 0), 1, 1), ApplyOutcome::Refused(_));

    let conflict = ApplyOutcome::Refused(Refusal::Conflict {
        level_round: level_round(5, 0),
    });
    assert_eq!(cluster.request_block((5, 0), 2), conflict);
    assert_eq!(cluster.apply(deterministic(5, 2)), conflict);

    assert_eq!(cluster.request_block((6, 0), 1), granted(Recorded));
    assert_eq!(cluster.apply(deterministic(6, 1)), granted(Recorded));
}

#[test]
fn a_recorded_key_ignores_the_proposed_mode() {
    assert_eq!(
        enrolled(Recorded).apply(deterministic(5, 1)),
        granted(Recorded)
    );
}

#[test]
fn a_disabled_key_is_not_used_for_a_retry_p3() {
    let mut cluster = enrolled(Auto);
    cluster.apply(deterministic(5, 1));
    cluster.command(OperatorCommand::Disable {
        key: hash(),
        generation: 1,
    });
    assert_eq!(
        cluster.apply(deterministic(5, 1)),
        ApplyOutcome::Refused(Refusal::Disabled)
    );
}
