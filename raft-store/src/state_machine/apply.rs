//! Applies committed entries, and keeps the hash of the state current.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::sync::RwLock;

use rules::command::{Action, ApplyOutcome, FORMAT, OperatorCommand, Proposal};
use rules::mutant::{self, Mutant};
use rules::state::State;

use super::{Applied, GRANTED_LEVELS_MAX, rows};
use crate::audit::{AuditEvent, AuditedWatermark, Auditor};
use crate::database::Row;
use crate::types::{Entry, EntryPayload, LogId, StoredMembership};

/// How many entries back the hash of the state is known.
const HASHES_MAX: usize = 4096;

/// Applies one entry. Nothing is written: the entry is on the disks of a majority.
pub(super) fn apply(
    shared: &RwLock<Applied>,
    auditor: &Auditor,
    entry: &Entry,
) -> io::Result<ApplyOutcome> {
    let mut applied = shared.write().map_err(|_poisoned| poisoned())?;
    let changed = |state: &State| match &entry.payload {
        EntryPayload::Blank => Vec::new(),
        EntryPayload::Normal(proposal) => rows::changed_by(state, &proposal.action),
        EntryPayload::Membership(_) => rows::node_rows(state),
    };
    let rows_before = rows::write(&applied.state, changed(&applied.state))?;
    let outcome = match &entry.payload {
        EntryPayload::Blank => ApplyOutcome::Internal,
        EntryPayload::Normal(proposal) => {
            check_format(proposal, entry.log_id)?;
            let mut proposal = Cow::Borrowed(proposal);
            if mutant::active(Mutant::OneStateDiffers) && auditor.node() == Some(2) {
                let later = proposal.at_s.saturating_add(1);
                proposal.to_mut().at_s = later;
            }
            let outcome = rules::apply(&mut applied.state, &proposal);
            applied.record_grant(&proposal, &outcome);
            outcome
        }
        EntryPayload::Membership(membership) => {
            self::membership(&mut applied.state, membership);
            applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            ApplyOutcome::Internal
        }
    };
    let rows_after = rows::write(&applied.state, changed(&applied.state))?;
    let changed_rows = rows_before.iter().chain(&rows_after);
    changed_rows.for_each(|row| applied.hash.toggle(row));
    applied.last = Some(entry.log_id);
    let hash = applied.hash;
    applied.hashes.push_back((entry.log_id.index, hash));
    if applied.hashes.len() > HASHES_MAX {
        applied.hashes.pop_front();
    }
    drop(applied); // an auditor may read the state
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

impl Applied {
    /// Remembers the time and the level of a grant.
    fn record_grant(&mut self, proposal: &Proposal, outcome: &ApplyOutcome) {
        if let (Some(granted), ApplyOutcome::Granted { .. }) = (proposal.action.advance(), outcome)
        {
            let watermark = (granted.key, granted.chain, granted.kind);
            let grants = self.grants.entry(watermark).or_default();
            grants.at_s = proposal.at_s;
            if grants.levels.back() != Some(&granted.level_round.level) {
                grants.levels.push_back(granted.level_round.level);
            }
            if grants.levels.len() > GRANTED_LEVELS_MAX.into() {
                grants.levels.pop_front();
            }
        }
    }
}

/// Emits an event for each watermark that has changed with the entry at `at`.
pub(super) fn emit_changes(auditor: &Auditor, at: LogId, before: &[Row], after: &[Row]) {
    if !auditor.is_enabled() {
        return;
    }
    let before: BTreeSet<_> = before.iter().collect();
    let changed = after.iter().filter(|row| !before.contains(row));
    for (name, watermark) in changed.filter_map(rows::watermark) {
        let (digest, recorded) = watermark.granted();
        auditor.emit(|| AuditEvent::Applied {
            entry: at.into(),
            watermark: AuditedWatermark::new(name, watermark.level_round, digest),
            recorded,
        });
    }
}

/// Refuses an entry that allows a format which this version cannot read (R36). The entries of that
/// format themselves cannot even be decoded.
fn check_format(proposal: &Proposal, at: LogId) -> io::Result<()> {
    match proposal.action {
        Action::Command(OperatorCommand::Format { format }) if format > FORMAT => {
            Err(io::Error::other(format!(
                "log entry {at} allows format {format}, and this version reads up to {FORMAT}; \
                 install the version of Quorate that the other nodes run"
            )))
        }
        Action::Command(_)
        | Action::Advance(_)
        | Action::AdvanceFor { .. }
        | Action::AdvanceDeterministic { .. }
        | Action::Record(_)
        | Action::Permit(_) => Ok(()),
    }
}

/// A panic during `apply` may have left a half-changed state in memory.
pub(super) fn poisoned() -> io::Error {
    io::Error::other("applying an entry panicked; restart this node")
}

/// Applies a membership of Raft to the records of the nodes.
pub(super) fn membership(state: &mut State, membership: &crate::types::Membership) {
    let members = membership
        .nodes()
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    rules::apply_membership(state, membership.get_joint_config(), &members);
}
