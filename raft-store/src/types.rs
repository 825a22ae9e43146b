//! The types that openraft is configured with.

use std::cmp::Ordering;
use std::fmt;

use rules::command::{ApplyOutcome, Proposal};
use rules::member::Member;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// openraft's configuration. A term has at most one leader, which is easier to audit.
    pub Types:
        D = Proposal,
        R = ApplyOutcome,
        NodeId = u64,
        Node = Member,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = crate::runtime::Runtime,
);

/// The term and node of a leader.
pub type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
/// A vote: whom a node voted for in a term, and whether a majority did.
pub type Vote = openraft::alias::VoteOf<Types>;
/// The term and index of an entry.
pub type LogId = openraft::alias::LogIdOf<Types>;
/// An entry of the log.
pub type Entry = openraft::alias::EntryOf<Types>;
/// The content of an entry.
pub type EntryPayload = openraft::EntryPayload<Proposal, u64, Member>;
/// The voters and their addresses.
pub type Membership = openraft::Membership<u64, Member>;
/// The membership and the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
/// The last entry and the membership of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

/// The term and index of a committed entry, in text `term/index`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct EntryId {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The index in the log.
    pub index: u64,
}

impl From<LogId> for EntryId {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.term, self.index)
    }
}

/// Returns whether a log that ends at `last` has the committed entry `id`. It compares both the id
/// and the index, because a restored log may have grown in a later term.
pub(crate) fn log_contains(last: Option<LogId>, id: LogId) -> bool {
    last.is_some_and(|last| last.index >= id.index && last >= id)
}

/// Returns whether `now` is at least `before`. Two votes in one term for different nodes cannot be
/// compared, and cannot come from one history.
pub(crate) fn vote_is_at_least(now: Option<Vote>, before: Vote) -> bool {
    let order = now.and_then(|now| now.partial_cmp(&before));
    matches!(order, Some(Ordering::Equal | Ordering::Greater))
}

/// Returns the text of a vote or id, for errors.
pub(crate) fn display_or_none<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "none".to_owned(), |value| value.to_string())
}
