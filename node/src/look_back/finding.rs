//! Decides what the evidence for a key's gaps amounts to.

use std::time::Duration;

use raft_store::state_machine::UnreadGaps;
use rules::change::RECENT_LEVELS;
use tezos::Level;

use super::blocks::{Evidence, ReadError};

#[derive(Debug, Eq, PartialEq)]
pub(super) enum Finding {
    /// There are no gaps, or they show no other signer.
    Clean,
    OtherSigner {
        attested_level: Level,
    },
    /// These levels should be read next.
    Untried(Vec<Level>),
    /// A level that is needed couldn't be read, for this reason.
    Unreadable(String),
    /// Likewise, but waiting won't help.
    Lost(String),
}

/// Judges a key's gaps. A block that has been missing for as long as `patience` is lost.
///
/// **Invariant:** the finding is clean only if every level has been read, apart from pending ones
/// whose blocks don't exist yet.
pub(super) fn judge(
    unread: &UnreadGaps,
    evidence: impl Fn(Level) -> Evidence,
    patience: Duration,
) -> Finding {
    let mut untried = Vec::new();
    let mut unreadable = None;
    let mut lost = unread
        .overflow
        .map(|_| "more gaps have gone unread than the cluster can remember".to_owned());

    // The newest gap is the most likely to show a signer that is still running.
    for gap in unread.gaps.iter().rev() {
        for level in gap.levels().rev() {
            match evidence(level) {
                // One block is enough to act on, whatever has become of the others.
                Evidence::Attested => {
                    return Finding::OtherSigner {
                        attested_level: level,
                    };
                }
                Evidence::NotAttested => {}
                Evidence::Untried => untried.push(level),
                Evidence::Unreadable(ReadError::NoBlockYet { .. }) if gap.may_be_pending(level) => {
                }
                Evidence::Unreadable(error @ ReadError::Missing { duration, .. })
                    if duration >= patience =>
                {
                    lost.get_or_insert_with(|| error.to_string());
                }
                Evidence::Unreadable(error) => {
                    unreadable.get_or_insert_with(|| error.to_string());
                }
            }
        }
    }

    if !untried.is_empty() {
        // Don't flood the octez-node that the baker depends on.
        let batch = untried.into_iter().zip(0..RECENT_LEVELS);
        return Finding::Untried(batch.map(|(level, _)| level).collect());
    }
    lost.map(Finding::Lost)
        .or_else(|| unreadable.map(Finding::Unreadable))
        .unwrap_or(Finding::Clean)
}
