//! Facts about one enrolled key, from the replicated state and the chain monitor.

use std::collections::BTreeMap;

use rules::state::Policy;
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::misses::LostBlocks;
use crate::{KeyHistory, OtherSignerProof, OwnKey, RejectionStats};

/// An enrolled key. "Today" means the current cycle, or the UTC day if the cycle is unknown.
#[derive(Clone, Debug)]
pub struct KeyFacts {
    pub hash: PublicKeyHash,
    pub enabled: bool,
    pub policy: Policy,
    /// Increases with every operator command that affects the key.
    pub generation: u64,
    /// The time since the key's chains were last set.
    pub enrollment_age_s: u64,
    /// The chain on which the key is used.
    pub chain: Option<ChainId>,
    /// The first level that the key may sign, until its watermark reaches that level.
    pub first_level: Option<Level>,
    /// Whether the key has signed, or was imported or recovered with watermarks.
    pub has_watermarks: bool,
    /// For each kind of message, the last level signed and how many seconds ago.
    pub last_signed: BTreeMap<Kind, (Level, u64)>,
    /// The same for `chain` alone, if the key also signs on other chains.
    pub signed_on_chain: Option<BTreeMap<Kind, (Level, u64)>>,
    /// Recently attested levels, in ascending order.
    pub attested_levels: Vec<Level>,
    /// The levels of recently signed blocks, in ascending order.
    pub baked_levels: Vec<Level>,
    /// With redundant bakers, the last level signed for each baker's authorized key.
    pub last_level_by_baker: BTreeMap<PublicKeyHash, Level>,
    /// The number of attestations today.
    pub attestations: u32,
    /// The number of blocks today.
    pub blocks: u32,
    /// The number of blocks that were due today, if octez-node serves baking rights.
    pub blocks_due: Option<u32>,
    /// Whether some of today's counts were lost.
    pub has_incomplete_counts: bool,
    /// The key's lost blocks, and how many seconds ago the last one was found.
    pub lost_blocks: Option<(LostBlocks, u64)>,
    /// Proof that another signer uses the key, and the proof's age in seconds.
    pub other_signer: Option<(OtherSignerProof, u64)>,
    /// Whether the leader's records for this key have arrived. Until then, a lack of evidence from
    /// the chain means nothing.
    pub has_records: bool,
    pub baker: Option<BakerLink>,
    /// Whether its baker is no longer watched, because no node has any of that baker's keys.
    pub has_baker_left: bool,
    /// Whether the key last attested too long ago to find its delegate, and no known one uses it.
    pub is_presumed_retired: bool,
    /// Whether a baker host has reported that its baker can use this key.
    pub is_baker_ready: bool,
}

impl KeyFacts {
    pub(crate) fn to_own_key(&self) -> Option<OwnKey> {
        let history = if !self.last_signed.is_empty() {
            KeyHistory::Signed
        } else if self.has_watermarks {
            KeyHistory::Unknown
        } else {
            KeyHistory::Unused
        };
        OwnKey::if_baking(self.hash, &self.policy, history)
    }

    /// Returns the signatures whose levels can be compared with the monitored chain's.
    pub(crate) fn monitored_signatures(&self) -> &BTreeMap<Kind, (Level, u64)> {
        self.signed_on_chain.as_ref().unwrap_or(&self.last_signed)
    }

    /// Returns the highest level of these requests, unless the key signs on several chains.
    /// Rejected requests don't record their chain, so the level could then belong to any of them.
    pub(crate) fn requested_level(&self, requests: &RejectionStats) -> Option<Level> {
        if self.signed_on_chain.is_some() {
            return None;
        }
        requests.levels.last().copied()
    }

    /// Returns the seconds since the last consensus signature of any kind.
    pub(crate) fn last_signature_age_s(&self) -> Option<u64> {
        self.last_signed.values().map(|(_, age_s)| *age_s).min()
    }

    /// Returns the seconds since the last attestation.
    pub(crate) fn last_attestation_age_s(&self) -> Option<u64> {
        self.last_signed
            .get(&Kind::Attestation)
            .map(|(_, age_s)| *age_s)
    }
}

/// Names the baker that a key belongs to.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BakerLink {
    /// The chain has shown that the key is this baker's, although it may have been replaced since.
    Confirmed(PublicKeyHash),
    /// The key is meant for this baker, which hasn't been seen to register it.
    Intended(PublicKeyHash),
}

impl BakerLink {
    pub const fn address(self) -> PublicKeyHash {
        match self {
            Self::Confirmed(address) | Self::Intended(address) => address,
        }
    }
}

/// What a key's baker uses it for. Keys are listed in this order.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    Active,
    Pending,
    Replaced,
}

impl KeyState {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pending => "pending",
            Self::Replaced => "replaced",
        }
    }
}
