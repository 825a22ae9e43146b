//! Tests how commands are built and described.

use rules::command::{Action, Edit, LimitedItem, OperatorCommand, Proposal, Refusal};
use rules::state::{KeyRole, Policy, SignatureMode};
use tezos::{Ballot, Kind, OperationName};

use crate::requests::{CHAIN, enrollment, hash, key, level, listed};

#[test]
fn an_edit_between_two_policies_contains_exactly_their_differences() {
    let current = enrollment().policy;
    assert_eq!(Edit::between(&current, &current), Edit::default());

    let wanted = Policy {
        role: KeyRole::Consensus,
        signatures: SignatureMode::Deterministic,
        kinds: [Kind::Block].into(),
        operations: [OperationName::Ballot].into(),
        ballots: [Ballot::Pass].into(),
        chains: listed(&[(CHAIN, 5)]),
        authorized_keys: vec![key()],
    };
    assert_eq!(Edit::between(&current, &wanted).applied_to(current), wanted);
}

#[test]
fn a_new_key_defaults_to_the_consensus_messages_of_its_role() {
    let baker = enrollment().policy;
    assert_eq!(Edit::default().into_new_policy(baker.chains.clone()), baker);

    let companion = Edit {
        role: Some(KeyRole::Companion),
        ..Edit::default()
    };
    assert_eq!(
        companion.into_new_policy(baker.chains).kinds,
        [Kind::Attestation].into()
    );
}

#[test]
fn a_placeholder_has_no_permissions() {
    let unprivileged = enrollment().policy;
    let privileged = Policy {
        operations: [OperationName::Ballot].into(),
        ballots: [Ballot::Pass].into(),
        ..unprivileged.clone()
    };
    let placeholder = Policy {
        kinds: [].into(),
        authorized_keys: vec![key()],
        ..unprivileged
    };
    assert_eq!(privileged.to_placeholder(&key()), placeholder);
}

#[test]
fn a_role_is_printed_with_the_name_that_files_use() {
    for role in [KeyRole::Baker, KeyRole::Consensus, KeyRole::Companion] {
        assert_eq!(serde_json::to_value(role).unwrap(), role.name());
    }
}

#[test]
fn a_logged_command_says_what_it_changes() {
    let key = hash();
    let command = OperatorCommand::RaiseWatermark {
        key,
        generation: 1,
        chain: CHAIN,
        kind: None,
        level: level(8),
    };
    assert_eq!(
        command.to_string(),
        format!("raise the watermarks of {key} on {CHAIN} to level 8")
    );

    let proposal = Proposal {
        at_s: 0,
        action: Action::Command(command),
    };
    assert!(
        proposal.to_string().contains("RaiseWatermark"),
        "{proposal}"
    );
}

#[test]
fn the_refusal_of_an_oversized_command_names_the_limited_item() {
    let refusal = Refusal::TooMany {
        item: LimitedItem::AuthorizedKeys,
        count: 65,
        limit: 64,
    };
    assert!(
        refusal.to_string().contains("65 authorized keys"),
        "{refusal}"
    );
}
