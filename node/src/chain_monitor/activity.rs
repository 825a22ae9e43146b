//! A copy of what is known about each key, so that no lock is held during RPCs.

use std::collections::BTreeMap;

use raft_store::state_machine::{GrantHistory, StateRef};
use rules::state::{EnrolledKey, KeyRole};
use status::{BakerLink, DelegateKey};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use crate::hello::tallies::Tallies;

pub(super) struct KeyActivity {
    pub(super) hash: PublicKeyHash,
    pub(super) is_enabled: bool,
    pub(super) is_companion: bool,
    pub(super) baker: Option<PublicKeyHash>,
    /// Whether the key is enabled, and is its baker's active consensus key.
    pub(super) is_active: bool,
    pub(super) first_level: Option<Level>,
    /// Unlike `attestations`, this survives a restart.
    pub(super) last_attestation: Option<Level>,
    /// The last attested level, or the highest watermark of a key that has never attested. A baker
    /// that now only preattests therefore counts as quiet.
    pub(super) highest_level: Option<Level>,
    pub(super) attestations_today: u32,
    /// The level around which all nodes went off, if they have done so recently.
    pub(super) outage_began: Option<Level>,
    pub(super) attestations: GrantHistory,
    pub(super) blocks: GrantHistory,
}

impl KeyActivity {
    /// Returns `None` for a key without a tally.
    pub(super) fn new(
        hash: PublicKeyHash,
        state: &StateRef<'_>,
        tallies: &Tallies,
    ) -> Option<Self> {
        let key = state.keys.get(&hash)?;
        let tally = tallies.keys.get(&hash)?;
        let chain = tally.chain;

        let is_companion = key.policy.role == KeyRole::Companion;
        let is_in_use = match tally.baker {
            Some(BakerLink::Confirmed(address)) => (tallies.bakers.get(&address))
                .is_some_and(|baker| DelegateKey::may_be_active(&baker.keys, hash)),
            Some(BakerLink::Intended(_)) | None => false,
        };
        let last_attestation = last_attestation(key, chain);
        Some(Self {
            hash,
            is_enabled: key.enabled,
            is_companion,
            baker: tally.baker.map(BakerLink::address),
            is_active: key.enabled && !is_companion && is_in_use,
            first_level: key.policy.chains.first_level(chain),
            last_attestation,
            highest_level: last_attestation.or_else(|| Some(key.highest_watermark(chain)?.level)),
            attestations_today: tally.attestations.count,
            outage_began: tally.outage_began,
            attestations: state.grant_history(hash, chain, Kind::Attestation),
            blocks: state.grant_history(hash, chain, Kind::Block),
        })
    }

    /// Returns the keys whose tally is about `chain`.
    pub(super) fn all_on(chain: ChainId, state: &StateRef<'_>, tallies: &Tallies) -> Vec<Self> {
        let on_chain = tallies.keys.iter().filter(|(_, key)| key.chain == chain);
        on_chain
            .filter_map(|(hash, _)| Self::new(*hash, state, tallies))
            .collect()
    }

    pub(super) const fn is_expected_to_bake(&self) -> bool {
        self.is_enabled && !self.is_companion
    }

    /// Returns whether the key is active, or could be because its baker is unknown.
    pub(super) const fn may_be_active(&self) -> bool {
        self.is_active || self.baker.is_none()
    }

    /// Returns whether the key was meant to skip this level, as it is during its
    /// [observation period](rules::change::OBSERVATION_LEVELS).
    pub(super) fn was_meant_to_skip(&self, level: Level) -> bool {
        let Some(first) = self.first_level.filter(|first| level < *first) else {
            return false;
        };

        // Enabling a key again raises its first level, which doesn't excuse its earlier misses.
        let signed = [self.attestations.levels(), self.blocks.levels()].concat();
        !signed.iter().any(|signed| (level..first).contains(signed))
    }
}

/// Returns the bakers that are watched, each with the key under which its misses are logged. That
/// is its active key if we have one, and never a companion.
pub(super) fn watched_bakers<'k>(
    keys: &'k [KeyActivity],
    tallies: &Tallies,
) -> BTreeMap<PublicKeyHash, &'k KeyActivity> {
    let rank = |key: &KeyActivity| (key.is_active, key.is_enabled, key.last_attestation);

    let mut bakers = BTreeMap::new();
    for key in keys.iter().filter(|key| !key.is_companion) {
        let Some(address) = key.baker else {
            continue;
        };
        let main_key = bakers.entry(address).or_insert(key);
        if rank(key) > rank(main_key) {
            *main_key = key;
        }
    }
    bakers.retain(|address, _| {
        tallies
            .bakers
            .get(address)
            .is_some_and(|baker| !baker.has_left)
    });
    bakers
}

/// A watermark without a granted message was merely closed, so it isn't an attestation.
pub(super) fn last_attestation(key: &EnrolledKey, chain: ChainId) -> Option<Level> {
    key.watermarks
        .get(&(chain, Kind::Attestation))
        .filter(|watermark| watermark.granted_digest().is_some())
        .map(|watermark| watermark.level_round.level)
}
