//! Checks that a snapshot from the leader doesn't roll this node's state back.
//!
//! Raft already guarantees this as long as no node loses committed entries. A snapshot that fails
//! the check therefore comes from a different history, and installing it could lead to double
//! signing (R2).
//!
//! At its own level and round, a *granted* watermark allows one message, and a
//! [closed](rules::state::WatermarkState::Closed) one allows none.

use rules::command::INITIAL_FORMAT;
use rules::state::{EnrolledKey, HighWatermark, State, WatermarkState};
use tezos::PublicKeyHash;

use crate::history::LostHistory;

/// Fails if `incoming` lacks or lowers anything that can only grow in `current`.
pub(super) fn check_no_regression(current: &State, incoming: &State) -> Result<(), LostHistory> {
    for (hash, old) in &current.keys {
        let Some(new) = incoming.keys.get(hash) else {
            return Err(LostHistory(format!(
                "the leader's snapshot lacks key {hash}"
            )));
        };
        check_key(hash, old, new)?;
    }

    check_nodes(current, incoming)?;
    check_lost_clusters(current, incoming)?;

    // A state converted from the oldest pre-release build has format 0, which counts as format 1.
    if incoming.format.max(INITIAL_FORMAT) < current.format {
        return Err(LostHistory(format!(
            "the leader's snapshot moves the cluster from format {} back to {}",
            current.format, incoming.format
        )));
    }
    Ok(())
}

fn check_nodes(current: &State, incoming: &State) -> Result<(), LostHistory> {
    for (id, old) in &current.nodes {
        // A node keeps its key, and its status only moves forward through the variants.
        let new = incoming.nodes.get(id);
        let is_preserved = new.is_some_and(|new| {
            new.member.fingerprint == old.member.fingerprint && new.status >= old.status
        });
        if !is_preserved {
            return Err(LostHistory(format!(
                "the leader's snapshot has a conflicting record of node {id}: {new:?} instead of \
                 {old:?}"
            )));
        }
    }
    Ok(())
}

fn check_lost_clusters(current: &State, incoming: &State) -> Result<(), LostHistory> {
    for (id, old) in &current.lost_clusters {
        // The new record includes the old one if merging the two adds nothing.
        let new = incoming.lost_clusters.get(id);
        let mut merged = new.cloned().unwrap_or_default();
        merged.merge(old);
        if new != Some(&merged) {
            return Err(LostHistory(format!(
                "the leader's snapshot lacks information about the lost cluster {id}"
            )));
        }
    }
    Ok(())
}

fn check_key(
    hash: &PublicKeyHash,
    current: &EnrolledKey,
    incoming: &EnrolledKey,
) -> Result<(), LostHistory> {
    if incoming.generation < current.generation {
        return Err(LostHistory(format!(
            "the leader's snapshot moves key {hash} from generation {} back to {}",
            current.generation, incoming.generation
        )));
    }

    // An operator's command can remove a baker's record, but it also increments the generation.
    if incoming.generation == current.generation {
        check_bakers(hash, current, incoming)?;
    }

    for (&(chain, kind), old) in &current.watermarks {
        let regressed_to = match incoming.watermarks.get(&(chain, kind)) {
            Some(new) if forbids_at_least(new, old) => continue,
            Some(new) => new.level_round.to_string(),
            None => "nothing".to_owned(),
        };
        return Err(LostHistory(format!(
            "the leader's snapshot lowers or changes the watermark of key {hash} on chain {chain} \
             for {kind} from {} to {regressed_to}; the leader has lost log entries, so do not \
             delete this node's data",
            old.level_round
        )));
    }
    Ok(())
}

/// Checks that the snapshot remembers which signatures each redundant baker has received.
fn check_bakers(
    hash: &PublicKeyHash,
    current: &EnrolledKey,
    incoming: &EnrolledKey,
) -> Result<(), LostHistory> {
    for (&(chain, baker), old_record) in &current.bakers {
        let new_record = incoming.bakers.get(&(chain, baker));
        for (kind, old) in &old_record.received {
            let new = new_record.and_then(|record| record.received.get(kind));
            if new < Some(old) {
                return Err(LostHistory(format!(
                    "the leader's snapshot lacks signatures that baker {baker} received from key \
                     {hash}"
                )));
            }
        }
    }
    Ok(())
}

/// Returns whether `new` forbids everything that `old` does. If both allow the same message, `new`
/// must also keep any signature that `old` has recorded.
///
/// Otherwise, a retry could release a second, different signature. For the same reason, a granted
/// message can't switch between `Granted`, whose signature is recorded, and `GrantedDeterministic`,
/// whose signature may already have been released without a record.
fn forbids_at_least(new: &HighWatermark, old: &HighWatermark) -> bool {
    if new.level_round != old.level_round {
        return new.level_round > old.level_round;
    }

    match (&new.state, &old.state) {
        (WatermarkState::Closed, _) => true,
        (WatermarkState::GrantedDeterministic { .. }, _) => new.state == old.state,
        (
            WatermarkState::Granted { .. },
            WatermarkState::Closed | WatermarkState::GrantedDeterministic { .. },
        ) => false,
        (
            WatermarkState::Granted { digest, signature },
            WatermarkState::Granted {
                digest: old_digest,
                signature: old_signature,
            },
        ) => digest == old_digest && (old_signature.is_none() || signature == old_signature),
    }
}
