//! The peer status message, and the check that uses it to detect restored and cloned nodes.
//!
//! A node can't tell that its entire disk was restored from a backup, or that a clone of it is
//! running, because its own files are consistent. Its peers can tell by comparing each [`Hello`]
//! with a [`PeerRecord`] of what the node reported before.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::health::{DiskHealth, Power};
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use rules::names::{Address, Version};
use rules::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::codec::as_form;
use crate::state_machine::StateHash;
use crate::types::{LogId, Vote, display_or_none, log_contains, vote_is_at_least};

/// Identifies one run of a node. It is synced to disk before the node contacts any peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// How many times this data directory has been opened.
    pub counter: u64,
    /// A random value that distinguishes two copies of a data directory with the same counter.
    pub nonce: [u8; 16],
}

/// The status message that a node sends to its peers twice a second.
///
/// The encoding is positional, so new information must go into [`Self::raw_extensions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub cluster: ClusterId,
    pub fingerprint: Fingerprint,
    pub boot: Boot,
    /// The last entry that is both committed and durable on the sender, which must never lose it.
    #[serde(with = "as_form")]
    pub committed: Option<LogId>,
    /// The last durable log entry. This decreases when uncommitted entries are truncated.
    #[serde(with = "as_form")]
    pub durable: Option<LogId>,
    /// The index of the last applied entry.
    pub applied: Option<u64>,
    /// The hash of the state after that entry.
    pub state: Option<StateHash>,
    /// The lowest log index of a grant or permit that is still in use.
    pub outstanding: Option<u64>,
    /// The last durable vote.
    #[serde(with = "as_form")]
    pub vote: Option<Vote>,
    /// The log formats that the sender can read.
    pub formats: Vec<u16>,
    /// For each enrolled key, whether the node can sign with it now.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    pub power: Power,
    pub disk: DiskHealth,
    /// Whether the sender is shutting down, and therefore shouldn't become the leader.
    pub draining: bool,
    /// The peers that the sender can't reach, even if they can reach the sender.
    pub unreachable: BTreeSet<NodeId>,
    /// The address at which the sender accepts peer connections.
    pub address: Address,
    /// The addresses that the sender uses for its peers. These let two nodes that have both moved
    /// find each other through a third.
    pub peer_addresses: BTreeMap<NodeId, Address>,
    pub version: Version,
    /// The sender's time since the Unix epoch, for diagnostics only.
    pub clock: Duration,
    /// Tagged extensions. Receivers ignore unknown tags, which keeps different versions compatible.
    pub raw_extensions: BTreeMap<u8, Vec<u8>>,
}

/// The highest values that a peer has reported, so that a restored or cloned peer can be detected.
/// The record survives restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRecord {
    fingerprint: Option<Fingerprint>,
    pub(crate) boot: Option<Boot>,
    #[serde(with = "as_form")]
    vote: Option<Vote>,
    #[serde(with = "as_form")]
    committed: Option<LogId>,
    /// The last known address. It is a string because a stored one may be invalid.
    pub(crate) address: Option<String>,
}

/// Evidence that a peer has lost data or been cloned, and so can't be trusted.
///
/// **Invariant:** a lower [`Hello::committed`] isn't evidence, because the commit position is
/// synced lazily. A durable log that ends before a previously reported commit position is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerCheckError {
    /// The peer's node key has changed.
    #[error("the fingerprint changed from {before} to {now}: a different node is using this ID")]
    OtherKey {
        before: Fingerprint,
        now: Fingerprint,
    },
    /// The peer has an older copy of its data directory.
    #[error(
        "the boot counter went back from {before} to {now}: the data directory was restored or \
         copied"
    )]
    OlderBoot { before: u64, now: u64 },
    /// Two processes have the same boot counter.
    #[error("two processes have boot counter {counter}: a copy of the data directory is running")]
    ClonedBoot { counter: u64 },
    /// The peer lost a vote.
    #[error("the vote went back from {before} to {now}: the data directory was restored")]
    OlderVote { before: String, now: String },
    /// The peer lost committed entries.
    #[error("the log ends at {now}, but {before} was committed: the data directory was restored")]
    ShorterLog { before: String, now: String },
}

impl PeerRecord {
    /// Checks a status message against this record, and updates the record if it passes.
    ///
    /// A failed check changes nothing, so a restored peer can't gain trust by repeating itself.
    ///
    /// A delayed message from an intact peer can fail too, so the caller must rule out reordering
    /// before it concludes that the peer has lost data.
    pub fn check(&mut self, hello: &Hello) -> Result<(), PeerCheckError> {
        if self.mutant_forgets_record(hello) {
            *self = Self {
                fingerprint: self.fingerprint,
                ..Self::default()
            };
        }
        self.compare(hello)?;

        self.fingerprint = Some(hello.fingerprint);
        self.boot = Some(hello.boot);
        self.vote = hello.vote;
        self.committed = self.committed.max(hello.committed);
        // A wildcard such as `0.0.0.0` doesn't say where to reach the peer.
        if hello.address.is_specific() {
            self.address = Some(hello.address.to_string());
        }
        Ok(())
    }

    /// Returns whether a mutant is active that discards the record before checking this message.
    fn mutant_forgets_record(&self, hello: &Hello) -> bool {
        if mutant::active(Mutant::OlderDiskAccepted) || mutant::active(Mutant::CloneAccepted) {
            return self.boot.is_some_and(|boot| boot != hello.boot);
        }
        if mutant::active(Mutant::WipedDiskAccepted) {
            // A wiped node's log contains at most the initial membership.
            return hello.durable.is_none_or(|durable| durable.index == 0);
        }
        false
    }

    /// Looks for anything that an intact peer can't have reported after the recorded values.
    ///
    /// A higher boot counter isn't enough, because a restored node can reach one by restarting
    /// repeatedly. Its vote and log must also include what it reported before, since Raft's safety
    /// depends on a node forgetting neither.
    fn compare(&self, hello: &Hello) -> Result<(), PeerCheckError> {
        let now = hello.fingerprint;
        if let Some(before) = self.fingerprint
            && before != now
        {
            return Err(PeerCheckError::OtherKey { before, now });
        }

        if let Some(boot) = self.boot
            && boot != hello.boot
        {
            let before = boot.counter;
            let now = hello.boot.counter;
            match now.cmp(&before) {
                Ordering::Less => return Err(PeerCheckError::OlderBoot { before, now }),
                Ordering::Equal => return Err(PeerCheckError::ClonedBoot { counter: now }),
                Ordering::Greater => {}
            }
        }

        if let Some(before) = self.vote
            && !vote_is_at_least(hello.vote, before)
        {
            return Err(PeerCheckError::OlderVote {
                before: before.to_string(),
                now: display_or_none(hello.vote),
            });
        }

        if let Some(before) = self.committed
            && !log_contains(hello.durable, before)
        {
            return Err(PeerCheckError::ShorterLog {
                before: before.to_string(),
                now: display_or_none(hello.durable),
            });
        }

        Ok(())
    }
}
