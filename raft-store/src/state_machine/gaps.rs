//! Notes the [gaps](Gap) in each key's attestations as the log is applied, for the look-back.
//!
//! **Invariant:** snapshots don't include any of this, and the signing rules never read it. A node
//! that loads a snapshot counts all of its grants as signed, and all of its gaps as settled.

use std::collections::BTreeMap;

use rules::change::look_back::Gap;
use rules::command::{Advance, ApplyOutcome};
use rules::state::{HighWatermark, SignatureMode, State};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

#[derive(Clone, Debug, Default)]
pub(super) struct Gaps {
    /// The last gap that an attestation has ended, until a block settles it.
    unsettled: BTreeMap<(PublicKeyHash, ChainId), Gap>,
    /// While the latest attestations have been granted but not signed, as with a locked device, the
    /// watermark from before the first of them.
    before_unsigned: BTreeMap<(PublicKeyHash, ChainId), Option<HighWatermark>>,
}

impl Gaps {
    pub(super) fn unsettled(&self, key: PublicKeyHash, chain: ChainId) -> Option<Gap> {
        self.unsettled.get(&(key, chain)).copied()
    }

    pub(super) fn before_block(
        &self,
        state: &State,
        key: PublicKeyHash,
        chain: ChainId,
        level: Level,
    ) -> Option<Gap> {
        let last_attestation = self.last_attestation(state, key, chain);
        let key = state.keys.get(&key)?;
        Gap::before(key, chain, last_attestation, Kind::Block, level)
    }

    /// Returns the key's attestation watermark, disregarding the grants that were never signed.
    pub(super) fn last_attestation<'a>(
        &'a self,
        state: &'a State,
        key: PublicKeyHash,
        chain: ChainId,
    ) -> Option<&'a HighWatermark> {
        let watermarks = &state.keys.get(&key)?.watermarks;
        let current = watermarks.get(&(chain, Kind::Attestation))?;
        match self.before_unsigned.get(&(key, chain)) {
            // Closing a level accounts for everything below it.
            Some(earlier) if current.granted_digest().is_some() => earlier.as_ref(),
            Some(_) | None => Some(current),
        }
    }

    /// Takes note of an entry that was meant to grant `message` or to record its signature. `state`
    /// is from after that entry, and [`last_attestation`](Self::last_attestation) from before it.
    pub(super) fn update(
        &mut self,
        state: &State,
        message: &Advance,
        outcome: &ApplyOutcome,
        last_attestation: Option<HighWatermark>,
    ) {
        let Some(key) = state.keys.get(&message.key) else {
            return;
        };
        let Advance { chain, kind, .. } = *message;
        let id = (message.key, chain);

        match (kind, outcome) {
            (Kind::Block, ApplyOutcome::Granted { .. }) => {
                let gap = self.unsettled.get(&id);
                if gap.is_some_and(|gap| gap.is_settled(key, chain)) {
                    self.unsettled.remove(&id);
                }
            }
            (
                Kind::Attestation,
                ApplyOutcome::Granted {
                    signatures: SignatureMode::Recorded,
                    ..
                },
            ) => {
                self.before_unsigned.insert(id, last_attestation);
            }
            // The log never learns of a deterministic signature, so its grant has to count.
            (Kind::Attestation, ApplyOutcome::Granted { .. } | ApplyOutcome::Recorded { .. }) => {
                self.before_unsigned.remove(&id);
                let level = message.level_round.level;
                let gap = Gap::before(key, chain, last_attestation.as_ref(), kind, level);
                self.unsettled.extend(gap.map(|gap| (id, gap)));
            }
            _ => {}
        }
    }
}
