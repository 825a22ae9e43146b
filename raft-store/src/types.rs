//! The types that openraft is configured with.

use std::cmp::Ordering;
use std::fmt;

use rules::NodeId;
use rules::command::{ApplyOutcome, Proposal};
use rules::member::Member;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// openraft's configuration. A term has at most one leader, which is easier to audit.
    pub Types:
        D = Proposal,
        R = ApplyOutcome,
        NodeId = NodeId,
        Node = Member,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>,
        AsyncRuntime = crate::runtime::Runtime,
);

/// A term, and the node that leads it or is a candidate in it.
pub type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>;
/// The candidate that a node supports in a term. It is *committed* once a quorum has granted it.
pub type Vote = openraft::alias::VoteOf<Types>;
/// The term and index of an entry.
pub type LogId = openraft::alias::LogIdOf<Types>;
pub type Entry = openraft::alias::EntryOf<Types>;
pub type EntryPayload = openraft::EntryPayload<Proposal, Membership>;
/// The cluster's nodes, and which of them are voters.
pub type Membership = openraft::Membership<NodeId, Member>;
/// The membership and the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
/// The last entry and the membership of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

/// A serializable [`LogId`], displayed as `term/index`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct EntryId {
    /// The term of the leader that proposed the entry.
    pub term: u64,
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
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.term, self.index)
    }
}

/// Returns whether a log that ends at `last` can contain the committed entry `id`.
///
/// Log IDs are ordered by term first, so the index needs its own comparison: a restored log could
/// have continued in a later term and still be too short.
pub(crate) fn log_contains(last: Option<LogId>, id: LogId) -> bool {
    last.is_some_and(|last| last.index >= id.index && last >= id)
}

/// Returns whether the vote `now` is the same as `before` or supersedes it.
///
/// Votes for different candidates in the same term are unordered. That counts as `false`, because a
/// node can only cast both if it has forgotten the first.
pub(crate) fn vote_is_at_least(now: Option<Vote>, before: Vote) -> bool {
    let order = now.and_then(|now| now.partial_cmp(&before));
    matches!(order, Some(Ordering::Equal | Ordering::Greater))
}

/// Formats an optional vote or log ID for an error message.
pub(crate) fn display_or_none<T: ToString>(value: Option<T>) -> String {
    match value {
        Some(value) => value.to_string(),
        None => "none".to_owned(),
    }
}
