//! Facts about one enrolled key, from the replicated state and the chain monitor.

use std::collections::BTreeMap;

use rules::state::{KeyRole, Policy};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::allowance::{Allowances, LowBakingPower};
use super::misses::{BakerMisses, LostBlocks, RecentMisses};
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
    /// The chain head, and how many seconds ago octez-node reported it.
    pub head: Option<(Level, u64)>,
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
    /// The chain's count of attestations missed today, if octez-node has reported it recently.
    pub missed_attestations: Option<u32>,
    /// The time since octez-node reported that count, unless its head has stopped advancing.
    pub miss_check_age_s: Option<u64>,
    pub recent_misses: RecentMisses,
    /// An upper bound on the age of the last missed attestation.
    pub last_miss_age_s: Option<u64>,
    /// The number of attestations missed since the key last had a clean run.
    pub miss_streak: u32,
    /// Whether octez-node has stopped reporting the count of misses, although it reports its head.
    pub has_lost_miss_count: bool,
    /// The baker's current misses, if they are counted under this key although it isn't active.
    pub baker_misses: Option<BakerMisses>,
    /// The key's lost blocks, and how many seconds ago the last one was found.
    pub lost_blocks: Option<(LostBlocks, u64)>,
    /// Whether the key's delegate has [stopped attesting DAL slots](crate::DalParticipation).
    pub is_dal_stalled: bool,
    /// How many of this cycle's allowed misses the key's delegate has used.
    pub allowances: Allowances,
    /// Whether the chain has given the key's delegate no rights in this cycle.
    pub has_no_rights: bool,
    pub low_baking_power: Option<LowBakingPower>,
    /// The level of a block whose seed nonce is overdue, and the seconds that remain to reveal it.
    pub overdue_nonce: Option<(Level, u64)>,
    /// The number of pending denunciations of the key's delegate.
    pub denunciations: u32,
    /// Proof that another signer uses the key, and the proof's age in seconds.
    pub other_signer: Option<(OtherSignerProof, u64)>,
    pub delegate: Option<Delegate>,
    /// Why octez-node's list of the delegate's keys couldn't be understood.
    pub delegate_keys_error: Option<String>,
    /// The baker that this key is meant for, if the chain doesn't list the key for it.
    pub unlisted_by: Option<Delegate>,
    /// Whether the key last attested too long ago to find its delegate, and no known one uses it.
    pub is_presumed_retired: bool,
    /// The chain's current cycle.
    pub cycle: Option<u32>,
    /// Whether a baker host has reported that its baker can use this key.
    pub is_baker_ready: bool,
    /// The level at which a pending key becomes active, if it is known.
    pub activation_level: Option<Level>,
    /// The hash and first level of an upcoming protocol.
    pub upcoming_protocol: Option<(String, Level)>,
}

impl KeyFacts {
    /// Returns the key's delegate, or else the baker that has yet to register the key.
    pub(crate) fn baker(&self) -> Option<&Delegate> {
        self.delegate.as_ref().or(self.unlisted_by.as_ref())
    }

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

    /// Returns whether the key is expected to sign blocks and attestations now.
    pub(crate) fn is_expected_to_bake(&self) -> bool {
        let is_active = self
            .delegate
            .as_ref()
            .is_none_or(|delegate| delegate.signs_with(self.hash))
            || self.has_attested_since_poll();

        self.enabled
            && self.policy.role != KeyRole::Companion
            && !self.policy.kinds.is_empty()
            && is_active
            && !self.is_presumed_retired
    }

    /// Returns the cycle in which a pending key becomes active.
    pub(crate) fn activation_cycle(&self) -> Option<u32> {
        if self.has_attested_since_poll() {
            return None;
        }

        self.delegate.as_ref()?.activation_cycle(self.hash)
    }

    /// Returns whether the key's last 27 attestations span at most 30 levels, not counting outages.
    /// For such a key, a pause is suspicious even without evidence from the chain.
    pub(crate) fn attests_most_levels(&self) -> bool {
        const GAPS: usize = 26;
        const SPAN_LEVELS: u32 = 30;
        // Longer gaps count as outages, because their misses can't always be located. A small
        // delegate has such gaps too, but its remaining ones are still too wide to qualify.
        const GAP_LEVELS_MAX: u32 = 10;

        let newest_first = self.attested_levels.iter().rev();
        let gaps: Vec<u32> = newest_first
            .clone()
            .zip(newest_first.skip(1))
            .filter(|&(&later, &earlier)| !self.has_missed_between(earlier, later))
            .map(|(later, earlier)| later.get().abs_diff(earlier.get()))
            .filter(|gap| *gap <= GAP_LEVELS_MAX)
            .take(GAPS)
            .collect();
        gaps.len() == GAPS && gaps.iter().sum::<u32>() < SPAN_LEVELS
    }

    fn has_missed_between(&self, earlier: Level, later: Level) -> bool {
        self.recent_misses
            .levels()
            .any(|missed| earlier < missed && missed < later)
    }

    /// An attestation after octez-node's last response shows that the key has since become active.
    pub(crate) fn has_attested_since_poll(&self) -> bool {
        self.last_attestation_age_s()
            .zip(self.head)
            .is_some_and(|(attestation_age_s, (_, poll_age_s))| attestation_age_s < poll_age_s)
    }
}

/// A delegate, as the chain describes it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Delegate {
    pub address: PublicKeyHash,
    /// The delegate's active and pending keys. Empty if octez-node doesn't report them.
    pub keys: Vec<DelegateKey>,
    pub is_deactivated: bool,
}

impl Delegate {
    /// Returns the cycle in which a key becomes active, if it is pending.
    pub fn activation_cycle(&self, hash: PublicKeyHash) -> Option<u32> {
        self.keys.iter().find(|key| key.hash == hash)?.pending
    }

    /// Returns whether this key is active. If the delegate's keys are unknown, any key might be.
    pub fn signs_with(&self, hash: PublicKeyHash) -> bool {
        self.keys.is_empty()
            || self
                .keys
                .iter()
                .any(|key| key.hash == hash && key.pending.is_none())
    }
}

/// A key that a delegate has registered on the chain.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DelegateKey {
    pub hash: PublicKeyHash,
    pub role: KeyRole,
    /// The cycle in which the key becomes active, or `None` if it already is.
    pub pending: Option<u32>,
}

/// When a pending key becomes active, and for which delegate.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Activation {
    pub delegate: PublicKeyHash,
    pub cycle: u32,
}
