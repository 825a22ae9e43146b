//! The log format that a state or command needs.

use rules::command::{Edit, OperatorCommand, Refusal};
use rules::log_format::{needed_by_command, needed_by_state, refusal_after_activation};
use rules::state::SignatureMode;

use crate::requests::bakers::authorize;
use crate::requests::{Cluster, enrollment, hash};

fn needed_by_edit(cluster: &Cluster, edit: Edit) -> u16 {
    needed_by_command(
        &cluster.state,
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
            needed_by_edit(&Cluster::with_key(enrollment()), edit.clone()),
            format,
            "{edit:?}"
        );

        let mut enrollment = enrollment();
        enrollment.policy = edit.applied_to(enrollment.policy);
        let enroll = OperatorCommand::Enroll(Box::new(enrollment));
        assert_eq!(
            needed_by_command(&Cluster::empty().state, &enroll),
            format,
            "{enroll:?}"
        );
    }
}

#[test]
fn a_command_is_tried_with_the_format_that_it_needs() {
    let cluster = Cluster::with_key(enrollment());
    let refusal = |generation| {
        let edit = Box::new(Edit {
            signatures: Some(SignatureMode::Auto),
            ..Edit::default()
        });
        refusal_after_activation(
            &cluster.state,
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
    let mut cluster = Cluster::with_key(enrollment());
    cluster.edit(authorize("ABC"));
    assert_eq!(needed_by_edit(&cluster, authorize("AB")), 1);
}

#[test]
fn an_upgraded_state_needs_format_3_only_for_several_bakers_r36() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.state.format = 0;
    cluster.edit(authorize("AA"));
    assert_eq!(needed_by_state(&cluster.state), 1);

    cluster.edit(authorize("AB"));
    assert_eq!(needed_by_state(&cluster.state), 3);

    // Enabling the key must not open a window without the protection.
    cluster.command(OperatorCommand::Disable {
        key: hash(),
        generation: cluster.generation(),
    });
    assert_eq!(needed_by_state(&cluster.state), 3);
}
