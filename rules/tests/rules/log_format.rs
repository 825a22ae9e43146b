//! The log format that a state or command needs.

use rules::command::{Edit, OperatorCommand, Refusal};
use rules::log_format::{needed_by_command, needed_by_state, refusal_after_activation};
use rules::state::SignatureMode;

use crate::requests::bakers::authorize;
use crate::requests::{Agreed, enrollment, hash};

fn needed_by_edit(agreed: &Agreed, edit: Edit) -> u16 {
    needed_by_command(
        &agreed.state,
        &OperatorCommand::Edit {
            key: hash(),
            generation: 1,
            edit: Box::new(edit),
        },
    )
}

#[test]
fn a_command_needs_only_the_format_of_its_features_r36() {
    let auto = |edit| Edit {
        signatures: Some(SignatureMode::Auto),
        ..edit
    };
    let cases = [
        (Edit::default(), 1),
        (authorize("A"), 1),
        (authorize("AA"), 1),
        (authorize("AB"), 3),
        (auto(Edit::default()), 4),
        (auto(authorize("AB")), 4),
    ];

    for (edit, format) in cases {
        assert_eq!(
            needed_by_edit(&Agreed::with(enrollment()), edit.clone()),
            format,
            "{edit:?}"
        );

        let mut enrollment = enrollment();
        enrollment.policy = edit.applied_to(enrollment.policy);
        let enroll = OperatorCommand::Enroll(Box::new(enrollment));
        assert_eq!(
            needed_by_command(&Agreed::empty().state, &enroll),
            format,
            "{enroll:?}"
        );
    }
}

#[test]
fn a_command_is_tried_with_the_format_that_it_needs() {
    let agreed = Agreed::with(enrollment());
    let refusal = |generation| {
        let edit = Box::new(Edit {
            signatures: Some(SignatureMode::Auto),
            ..Edit::default()
        });
        refusal_after_activation(
            &agreed.state,
            &OperatorCommand::Edit {
                key: hash(),
                generation,
                edit,
            },
            0,
        )
    };

    assert_eq!(refusal(1), None);
    assert!(matches!(refusal(99), Some(Refusal::Generation { .. })));
}

#[test]
fn revoking_a_baker_needs_no_new_format() {
    let mut agreed = Agreed::with(enrollment());
    agreed.edit(authorize("ABC"));
    assert_eq!(needed_by_edit(&agreed, authorize("AB")), 1);
}

#[test]
fn an_upgraded_state_needs_format_3_only_for_several_bakers_r36() {
    let mut agreed = Agreed::with(enrollment());
    agreed.state.format = 0;
    agreed.edit(authorize("AA"));
    assert_eq!(needed_by_state(&agreed.state), 1);

    agreed.edit(authorize("AB"));
    assert_eq!(needed_by_state(&agreed.state), 3);

    // Enabling the key must not open a window without the protection.
    agreed.command(OperatorCommand::Disable {
        key: hash(),
        generation: agreed.generation(),
    });
    assert_eq!(needed_by_state(&agreed.state), 3);
}
