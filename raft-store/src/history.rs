//! Detects a leader that has lost committed entries.
//!
//! Raft guarantees that every leader has all committed entries, unless a quorum loses data. If that
//! happens, only a node that kept its data can notice.

use std::cmp::Ordering;
use std::io;

use crate::cause::Cause;
use crate::types::{EntryId, LogId};

/// Evidence that the leader's history contradicts what this node knows to be committed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct LostHistory(pub(crate) String);

impl From<LostHistory> for io::Error {
    fn from(error: LostHistory) -> Self {
        Cause::HistoryLost.io_error(error)
    }
}

/// Checks that one log can contain both the leader's `entry` and our last `committed` one.
///
/// Terms never decrease along a log, so this needs no other entry and works after a purge. It can
/// miss a conflict at another index, but replication then arrives at the committed index itself.
pub fn check_same_history(entry: LogId, committed: LogId) -> Result<(), LostHistory> {
    let entry = EntryId::from(entry);
    let committed = EntryId::from(committed);

    let is_compatible = match entry.index.cmp(&committed.index) {
        Ordering::Less => entry.term <= committed.term,
        Ordering::Equal => entry.term == committed.term,
        Ordering::Greater => entry.term >= committed.term,
    };
    if is_compatible {
        return Ok(());
    }
    Err(LostHistory(format!(
        "the leader's log entry {entry} contradicts entry {committed}, which was committed"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_rejected_exactly_if_no_log_can_contain_both() {
        let id = |term: u64, index| LogId {
            leader_id: term.into(),
            index,
        };
        let accepted_terms = |index| -> Vec<u64> {
            (2..=4)
                .filter(|term| check_same_history(id(*term, index), id(3, 10)).is_ok())
                .collect()
        };

        assert_eq!(accepted_terms(9), [2, 3]);
        assert_eq!(accepted_terms(10), [3]);
        assert_eq!(accepted_terms(11), [3, 4]);
    }
}
