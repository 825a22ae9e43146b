//! A copy of what the replicated state says about a key, so that no lock is held during RPCs.

use raft_store::state_machine::{GrantHistory, StateRef};
use rules::state::{EnrolledKey, KeyRole};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use crate::hello::tally::Tally;

pub(super) struct KeyActivity {
    pub(super) hash: PublicKeyHash,
    /// Whether the key is enabled and isn't a companion key.
    pub(super) is_expected_to_bake: bool,
    pub(super) first_level: Option<Level>,
    /// Unlike `attestations`, this survives a restart.
    pub(super) last_attestation: Option<Level>,
    /// The last attested level, or the highest watermark of a key that has never attested. A baker
    /// that now only preattests therefore counts as quiet.
    pub(super) highest_level: Option<Level>,
    pub(super) attestations: GrantHistory,
    pub(super) blocks: GrantHistory,
}

impl KeyActivity {
    pub(super) fn new(
        hash: PublicKeyHash,
        key: &EnrolledKey,
        chain: ChainId,
        state: &StateRef<'_>,
    ) -> Self {
        let last_attestation = last_attestation(key, chain);
        Self {
            hash,
            is_expected_to_bake: key.enabled && key.policy.role != KeyRole::Companion,
            first_level: key.policy.chains.first_level(chain),
            last_attestation,
            highest_level: last_attestation.or_else(|| Some(key.highest_watermark(chain)?.level)),
            attestations: state.grant_history(hash, chain, Kind::Attestation),
            blocks: state.grant_history(hash, chain, Kind::Block),
        }
    }

    /// Returns the delegate for which this key is the active consensus key.
    pub(super) fn active_delegate(&self, tally: &Tally) -> Option<PublicKeyHash> {
        let is_active = tally
            .registration
            .as_ref()
            .is_none_or(|registration| registration.signs_with(self.hash));
        tally
            .delegate_address
            .filter(|_| self.is_expected_to_bake && is_active)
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

/// A watermark without a granted message was merely closed, so it isn't an attestation.
fn last_attestation(key: &EnrolledKey, chain: ChainId) -> Option<Level> {
    key.watermarks
        .get(&(chain, Kind::Attestation))
        .filter(|watermark| watermark.granted_digest().is_some())
        .map(|watermark| watermark.level_round.level)
}
