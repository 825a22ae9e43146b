use rules::command::{Action, ApplyOutcome, FORMAT, OperatorCommand, Proposal, Refusal};
use rules::state::{KeyRole, State};
use tezos::OperationName::{Reveal, Stake, Unstake};
use tezos::{Curve, SecretKey};

use super::*;

#[test]
fn additions_and_removals_leave_everything_else_alone() {
    let mut request = PolicyEdit::default();
    request.replace.role = Some(KeyRole::Consensus);
    request.lists.operations.add = vec![Unstake];
    request.lists.operations.remove = vec![Reveal];
    request.lists.kinds.remove = vec![Kind::Block];
    request.lists.ballots.add = vec![Ballot::Pass];

    let expected = Edit {
        role: Some(KeyRole::Consensus),
        operations: Some([Stake, Unstake].into()),
        kinds: Some([Kind::Preattestation, Kind::Attestation].into()),
        ballots: Some([Ballot::Pass].into()),
        ..Edit::default()
    };
    assert_eq!(request.resolve(&enrolled(), None).unwrap().edit, expected);
}

#[test]
fn adding_existing_items_changes_nothing() {
    let key = enrolled();
    let mut request = PolicyEdit::default();
    request.lists.operations.add = vec![Stake];
    request.lists.chains.add = vec![mainnet_from(100)];
    request.lists.authorized_keys.add = key.policy.authorized_keys.clone();

    let edit = request.resolve(&key, None).unwrap().edit;
    assert_eq!(edit.applied_to(key.policy.clone()), key.policy);
}

#[test]
fn removing_an_absent_item_is_an_error() {
    let mut request = PolicyEdit::default();
    request.lists.operations.remove = vec![Stake, Unstake];
    assert_refused(&request, &enrolled(), "cannot remove unstake");

    let mut request = PolicyEdit::default();
    request.lists.ballots.remove = vec![Ballot::Yay];
    assert_refused(&request, &enrolled(), "the key has no ballots");

    let mut request = PolicyEdit::default();
    request.lists.chains.remove = vec![testnet()];
    assert_refused(&request, &enrolled(), "chains (NetXdQprcVkpaWU)");

    let mut request = PolicyEdit::default();
    request.lists.authorized_keys.remove = vec![random_key().hash()];
    assert_refused(&request, &enrolled(), "not among the key's authorized keys");
}

#[test]
fn an_item_cannot_be_both_added_and_removed() {
    let mut request = PolicyEdit::default();
    request.lists.chains.add = vec![mainnet_from(1)];
    request.lists.chains.remove = vec![ChainId::MAINNET];
    assert_refused(&request, &enrolled(), "both add and remove");
}

#[test]
fn the_last_authorized_key_can_be_replaced_but_not_removed() {
    let key = enrolled();
    let mut request = PolicyEdit::default();
    request.lists.authorized_keys.remove = vec![key.policy.authorized_keys[0].hash()];
    assert_refused(&request, &key, "turn request authentication off");

    let replacement = random_key();
    request.lists.authorized_keys.add = vec![replacement.clone()];
    let edit = request.resolve(&key, None).unwrap().edit;
    assert_eq!(edit.authorized_keys, Some(vec![replacement]));
}

#[test]
fn authentication_can_be_turned_off_explicitly() {
    let mut request = PolicyEdit::default();
    request.replace.authorized_keys = Some(Vec::new());

    let edit = request.resolve(&enrolled(), None).unwrap().edit;
    assert_eq!(edit.authorized_keys, Some(Vec::new()));
}

#[test]
fn adding_a_chain_never_moves_an_existing_first_level() {
    let added = (testnet(), Level::new(7).unwrap());
    let mut request = PolicyEdit::default();
    request.lists.chains.add = vec![added];
    let edit = request.resolve(&enrolled(), None).unwrap().edit;
    assert_eq!(
        edit.chains,
        Some(Chains::Listed([mainnet_from(100), added].into()))
    );

    request.lists.chains.add = vec![mainnet_from(99)];
    assert_refused(&request, &enrolled(), "from level 100");
}

#[test]
fn a_chain_can_be_removed_only_from_a_list_that_has_others() {
    let mut key = enrolled();
    let mut request = PolicyEdit::default();
    request.lists.chains.remove = vec![ChainId::MAINNET];
    assert_refused(&request, &key, "last chain");

    key.policy.chains = Chains::Any {
        first_level: Level::ZERO,
    };
    assert_refused(&request, &key, "any chain");

    let other = (testnet(), Level::new(7).unwrap());
    key.policy.chains = Chains::Listed([mainnet_from(100), other].into());
    let edit = request.resolve(&key, None).unwrap().edit;
    assert_eq!(edit.chains, Some(Chains::Listed([other].into())));
}

#[test]
fn an_addition_cannot_undo_a_concurrent_removal() {
    let snapshot = enrolled();
    let public_key = random_key();
    let key = public_key.hash();
    let mut state = State {
        keys: [(key, snapshot.to_key(public_key))].into(),
        format: FORMAT,
        ..State::default()
    };
    let mut removal = PolicyEdit::default();
    removal.lists.operations.remove = vec![Stake];
    let mut addition = PolicyEdit::default();
    addition.lists.operations.add = vec![Unstake];

    let [_, second] = [removal, addition].map(|request| {
        let ResolvedEdit { edit, generation } = request.resolve(&snapshot, None).unwrap();
        let action = Action::Command(OperatorCommand::Edit {
            key,
            generation,
            edit: Box::new(edit),
        });
        rules::apply(&mut state, &Proposal { at_s: 0, action })
    });

    std::assert_matches!(second, ApplyOutcome::Refused(Refusal::Generation { .. }));
    assert_eq!(state.keys[&key].policy.operations, [Reveal].into());
}

#[test]
fn lists_are_never_derived_from_another_generation() {
    let key = enrolled();
    let mut request = PolicyEdit::default();
    request.replace.role = Some(KeyRole::Consensus);
    assert_eq!(request.resolve(&key, Some(4)).unwrap().generation, 4);

    request.lists.operations.add = vec![Unstake];
    assert!(request.resolve(&key, Some(4)).is_err());
    assert_eq!(request.resolve(&key, Some(3)).unwrap().generation, 3);
}

#[track_caller]
fn assert_refused(request: &PolicyEdit, key: &KeyPolicyReport, expected: &str) {
    let error = request.resolve(key, None).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

fn enrolled() -> KeyPolicyReport {
    let settings = Edit {
        operations: Some([Reveal, Stake].into()),
        authorized_keys: Some(vec![random_key()]),
        ..Edit::default()
    };
    KeyPolicyReport {
        generation: 3,
        enabled: true,
        policy: settings.into_new_policy(Chains::Listed([mainnet_from(100)].into())),
        watermarks: Vec::new(),
    }
}

fn random_key() -> PublicKey {
    SecretKey::generate(Curve::Ed25519)
        .unwrap()
        .public_key()
        .clone()
}

fn mainnet_from(level: u32) -> (ChainId, Level) {
    (ChainId::MAINNET, Level::new(level).unwrap())
}

fn testnet() -> ChainId {
    "NetXnHfVqm9iesp".parse().unwrap()
}
