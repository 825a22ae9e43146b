//! Applies a committed entry to the in-memory state.
//!
//! [`rules::apply`] makes every decision. This module adds the bookkeeping around it: the state
//! hash, the last applied entry and the audit events.
//!
//! The state hash is the XOR of the hashes of all [rows].

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::sync::RwLock;

use rules::NodeId;
use rules::command::{Action, ApplyOutcome, FORMAT, OperatorCommand, Proposal};
use rules::mutant::{self, Mutant};
use rules::state::State;

use super::applied::{self, Applied};
use super::rows;
use crate::audit::{AuditEvent, AuditedWatermark, Auditor};
use crate::cause::Cause;
use crate::database::backend::Row;
use crate::types::{Entry, EntryPayload, LogId, Membership, StoredMembership};

/// Applies one entry. This writes nothing to disk, because a committed entry is already durable on
/// a quorum and can be replayed.
pub(super) fn apply_entry(
    shared: &RwLock<Applied>,
    auditor: &Auditor,
    entry: &Entry,
) -> io::Result<ApplyOutcome> {
    let mut applied = applied::lock_for_writing(shared)?;

    let rows_before = affected_rows(&applied.state, entry)?;
    let outcome = apply_payload(&mut applied, auditor, entry)?;
    // List the rows again instead of reusing the names, because the entry can add or remove rows.
    let rows_after = affected_rows(&applied.state, entry)?;

    // Toggling removes the old rows from the hash and adds the new ones. Unchanged rows cancel out.
    for row in rows_before.iter().chain(&rows_after) {
        applied.hash.toggle(row);
    }
    applied.finish_entry(entry.log_id);

    // Release the lock first, because an audit sink is allowed to read the state.
    drop(applied);
    emit_changes(auditor, entry.log_id, &rows_before, &rows_after);
    if let EntryPayload::Membership(membership) = &entry.payload {
        auditor.emit(|| AuditEvent::Membership {
            entry: entry.log_id.into(),
            voters: membership.get_joint_config().clone(),
            keys: membership
                .nodes()
                .map(|(id, member)| (*id, member.fingerprint))
                .collect(),
        });
    }

    Ok(outcome)
}

fn apply_payload(
    applied: &mut Applied,
    auditor: &Auditor,
    entry: &Entry,
) -> io::Result<ApplyOutcome> {
    match &entry.payload {
        EntryPayload::Blank => Ok(ApplyOutcome::Internal),
        EntryPayload::Normal(proposal) => {
            check_format(proposal, entry.log_id)?;

            let mut proposal = Cow::Borrowed(proposal);
            if mutant::active(Mutant::OneStateDiffers) && auditor.node() == Some(NodeId(2)) {
                let later = proposal.at_s.saturating_add(1);
                proposal.to_mut().at_s = later;
            }

            Ok(applied.apply_proposal(&proposal))
        }
        EntryPayload::Membership(membership) => {
            apply_membership(&mut applied.state, membership);
            applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            Ok(ApplyOutcome::Internal)
        }
    }
}

/// Updates the state's node records to match a Raft membership.
pub(super) fn apply_membership(state: &mut State, membership: &Membership) {
    let members = membership
        .nodes()
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    rules::apply_membership(state, membership.get_joint_config(), &members);
}

/// Encodes the rows of `state` that `entry` can change.
fn affected_rows(state: &State, entry: &Entry) -> io::Result<Vec<Row>> {
    let names = match &entry.payload {
        EntryPayload::Blank => Vec::new(),
        EntryPayload::Normal(proposal) => rows::changed_by(state, &proposal.action),
        EntryPayload::Membership(_) => rows::node_rows(state),
    };
    rows::encode(state, names)
}

/// Emits an audit event for each high watermark that differs between `before` and `after`.
pub(super) fn emit_changes(auditor: &Auditor, log_id: LogId, before: &[Row], after: &[Row]) {
    if !auditor.is_enabled() {
        return;
    }

    let before: BTreeSet<_> = before.iter().collect();
    let changed = after.iter().filter(|row| !before.contains(row));
    for (name, watermark) in changed.filter_map(rows::decode_watermark) {
        let (digest, recorded) = watermark.granted();
        auditor.emit(|| AuditEvent::Applied {
            entry: log_id.into(),
            watermark: AuditedWatermark::new(name, watermark.level_round, digest),
            recorded,
        });
    }
}

/// Fails if the proposal activates a log format that this version can't read (R36). This stops the
/// node with a clear error, whereas the entries that follow might not even decode.
fn check_format(proposal: &Proposal, log_id: LogId) -> io::Result<()> {
    if let Action::Command(OperatorCommand::Format { format }) = proposal.action
        && format > FORMAT
    {
        return Err(Cause::NewerFormat.io_error(format!(
            "log entry {log_id} activates format {format}, but this version reads up to {FORMAT}; \
             reinstall the newer version of Quorate that the other nodes run"
        )));
    }
    Ok(())
}
