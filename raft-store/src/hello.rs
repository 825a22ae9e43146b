//! The status message that nodes exchange twice a second, and what a node remembers of its peers.
//!
//! A node cannot notice that its disk went back in time, or that a copy of it is running: its own
//! files are intact. Its peers can, because they remember what it said before.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::member::{DiskHealth, Fingerprint, Power};
use rules::mutant::{self, Mutant};
use rules::names::{Address, Version};
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::codec::as_form;
use crate::state_machine::StateHash;
use crate::types::{LogId, Vote, display_or_none, log_contains, vote_is_at_least};

/// One start of a node. It is counted and synced before anything else happens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// How often this data directory was opened.
    pub counter: u64,
    /// A random number for each start. It tells apart two copies of a data directory that have the
    /// same counter.
    pub nonce: [u8; 16],
}

/// The status of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The id of its cluster.
    pub cluster: [u8; 16],
    /// The fingerprint of its key.
    pub fingerprint: Fingerprint,
    /// Its current start.
    pub boot: Boot,
    /// The last entry that is committed and durable on this node. It may never lose that entry
    /// again.
    #[serde(with = "as_form")]
    pub committed: Option<LogId>,
    /// The last durable entry of its log. This may go down, because uncommitted entries may be
    /// truncated.
    #[serde(with = "as_form")]
    pub durable: Option<LogId>,
    /// The index of the last applied entry.
    pub applied: Option<u64>,
    /// The hash of the state after that entry.
    pub state: Option<StateHash>,
    /// The lowest log index of a grant or permit that is still in use.
    pub outstanding: Option<u64>,
    /// Its durable vote.
    #[serde(with = "as_form")]
    pub vote: Option<Vote>,
    /// The entry formats that it can read.
    pub formats: Vec<u16>,
    /// For each enrolled key, whether the node can sign with it now.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// Its power supply.
    pub power: Power,
    /// The state of its disk.
    pub disk: DiskHealth,
    /// Whether it is shutting down and wants no leadership.
    pub draining: bool,
    /// The nodes that it cannot reach, although they may reach it.
    pub unreachable: BTreeSet<u64>,
    /// `host:port` of its peer port.
    pub address: Address,
    /// Where it reaches its peers. Two nodes that moved at the same time find each other with this.
    pub peer_addresses: BTreeMap<u64, Address>,
    /// Its version of Quorate.
    pub version: Version,
    /// Its clock, as the time since 1970. Only operators see it.
    pub clock: Duration,
    /// What later versions add. Without it, they could not talk to this one.
    pub more: BTreeMap<u8, Vec<u8>>,
}

/// What a node remembers of one peer, also after a restart: the highest values that it has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRecord {
    fingerprint: Option<Fingerprint>,
    pub(crate) boot: Option<Boot>,
    #[serde(with = "as_form")]
    vote: Option<Vote>,
    #[serde(with = "as_form")]
    committed: Option<LogId>,
    /// Its last address. Versions up to 0.6.0 stored any text.
    pub(crate) address: Option<String>,
}

/// A peer that cannot be trusted: it lost data, or a copy of it is running.
///
/// **Invariant:** a lower *committed* id is no reason for distrust, because it is not fsynced. A
/// durable log that ends before an earlier *committed* id is one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerCheckError {
    /// The peer has another key.
    #[error("the fingerprint is {now}, it was {before}: a new node has this id")]
    OtherKey {
        before: Fingerprint,
        now: Fingerprint,
    },
    /// The peer has an older copy of its data directory.
    #[error(
        "the boot counter is {now}, it was {before}: the data directory was restored or copied"
    )]
    OlderBoot { before: u64, now: u64 },
    /// Two processes have the same boot counter.
    #[error("two processes have boot counter {counter}: a copy of the data directory is running")]
    ClonedBoot { counter: u64 },
    /// The peer lost a vote.
    #[error("the vote is {now}, it was {before}: the data directory was restored")]
    OlderVote { before: String, now: String },
    /// The peer lost committed entries.
    #[error("the log ends at {now}, but {before} was committed: the data directory was restored")]
    ShorterLog { before: String, now: String },
}

impl PeerRecord {
    /// Compares a hello with this record, and updates the record. A hello that is not trusted
    /// changes nothing, because a restored peer must not become trusted by repeating itself.
    pub fn check(&mut self, hello: &Hello) -> Result<(), PeerCheckError> {
        if self.mutant_forgets_record(hello) {
            let fingerprint = self.fingerprint;
            *self = Self {
                fingerprint,
                ..Self::default()
            };
        }
        self.compare(hello)?;
        self.fingerprint = Some(hello.fingerprint);
        self.boot = Some(hello.boot);
        self.vote = hello.vote;
        self.committed = self.committed.max(hello.committed);
        if hello.address.is_specific() {
            self.address = Some(hello.address.to_string());
        }
        Ok(())
    }

    /// Returns whether the active mutant ignores what an earlier boot said.
    fn mutant_forgets_record(&self, hello: &Hello) -> bool {
        let another = self.boot.is_some_and(|boot| boot != hello.boot);
        // Its log has only the first membership.
        let is_new = hello.durable.is_none_or(|durable| durable.index == 0);
        let accepted =
            mutant::active(Mutant::OlderDiskAccepted) || mutant::active(Mutant::CloneAccepted);
        (another && accepted) || (is_new && mutant::active(Mutant::WipedDiskAccepted))
    }

    fn compare(&self, hello: &Hello) -> Result<(), PeerCheckError> {
        let now = hello.fingerprint;
        if let Some(before) = self.fingerprint.filter(|before| *before != now) {
            return Err(PeerCheckError::OtherKey { before, now });
        }
        if let Some(before) = self.boot.filter(|before| *before != hello.boot) {
            let (before, now) = (before.counter, hello.boot.counter);
            match now.cmp(&before) {
                Ordering::Less => return Err(PeerCheckError::OlderBoot { before, now }),
                Ordering::Equal => return Err(PeerCheckError::ClonedBoot { counter: now }),
                Ordering::Greater => {}
            }
        }
        if let Some(before) = self
            .vote
            .filter(|before| !vote_is_at_least(hello.vote, *before))
        {
            return Err(PeerCheckError::OlderVote {
                before: before.to_string(),
                now: display_or_none(hello.vote),
            });
        }
        if let Some(before) = self
            .committed
            .filter(|id| !log_contains(hello.durable, *id))
        {
            return Err(PeerCheckError::ShorterLog {
                before: before.to_string(),
                now: display_or_none(hello.durable),
            });
        }
        Ok(())
    }
}
