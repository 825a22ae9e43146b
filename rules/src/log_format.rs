//! Determines which log format the features in use need.
//!
//! | Format | What it adds | First needed by |
//! |---|---|---|
//! | 1 | The current limit on how fast levels rise | Every cluster |
//! | 2 | Records of lost clusters | A recovery |
//! | 3 | The rules for redundant bakers | A key with several authorized keys |
//! | 4 | The automatic signature mode | A key in that mode |
//!
//! Formats 2 and 4 have their own commands, which are refused until the format is active. Format 3
//! is different: older formats accept several authorized keys, but don't coordinate their bakers.

use std::collections::BTreeSet;

use tezos::PublicKey;

use crate::command::{
    Action, ApplyOutcome, OperatorCommand, Proposal, REDUNDANT_BAKERS_FORMAT, Refusal,
};
use crate::state::{Policy, State};

pub use crate::format::INITIAL_FORMAT;

/// Returns the format that a state needs. It exceeds the active one only after an upgrade.
pub fn needed_by_state(state: &State) -> u16 {
    state
        .keys
        .values()
        .map(|key| needed_by_bakers(&key.policy))
        .fold(state.format.max(INITIAL_FORMAT), u16::max)
}

/// Returns the format that should be active before a command is proposed.
///
/// A command that only keeps or revokes authorized keys doesn't count as adding a baker, so that a
/// revocation never waits for an unreachable node.
pub fn needed_by_command(state: &State, command: &OperatorCommand) -> u16 {
    let authorized_keys = match command {
        OperatorCommand::Enroll(enrollment) => enrollment.policy.authorized_keys.as_slice(),
        OperatorCommand::Edit { edit, .. } => edit.authorized_keys.as_deref().unwrap_or_default(),
        OperatorCommand::Disable { .. }
        | OperatorCommand::Enable { .. }
        | OperatorCommand::RaiseWatermark { .. }
        | OperatorCommand::Format { .. }
        | OperatorCommand::ChangeNodes { .. }
        | OperatorCommand::BackedUp { .. }
        | OperatorCommand::LostCluster { .. } => &[],
    };
    let bakers: BTreeSet<_> = authorized_keys.iter().map(PublicKey::hash).collect();
    let enrolled = command.key().and_then(|key| state.keys.get(&key));
    let adds_baker =
        enrolled.is_none_or(|key| !bakers.is_subset(&key.policy.authorized_key_hashes()));

    if adds_baker && bakers.len() > 1 {
        command.format().max(REDUNDANT_BAKERS_FORMAT)
    } else {
        command.format()
    }
}

/// Returns why a command would be refused even with the format that it needs. Activating the format
/// for such a command would rule out a downgrade for nothing.
pub fn refusal_after_activation(
    state: &State,
    command: &OperatorCommand,
    at_s: u64,
) -> Option<Refusal> {
    let mut state = state.clone();
    state.format = state.format.max(needed_by_command(&state, command));

    let proposal = Proposal {
        at_s,
        action: Action::Command(command.clone()),
    };
    let ApplyOutcome::Refused(refusal) = crate::apply(&mut state, &proposal) else {
        return None;
    };
    Some(refusal)
}

fn needed_by_bakers(policy: &Policy) -> u16 {
    // The leader checks this on every heartbeat, so avoid hashing the keys.
    let keys = &policy.authorized_keys;
    if keys.iter().any(|key| Some(key) != keys.first()) {
        REDUNDANT_BAKERS_FORMAT
    } else {
        INITIAL_FORMAT
    }
}
