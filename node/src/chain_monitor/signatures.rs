//! Counts each key's signatures from the replicated state, which needs no octez-node.

use raft_store::state_machine::StateRef;
use rules::change::RECENT_LEVELS;
use rules::state::EnrolledKey;
use tezos::{ChainId, Kind, PublicKeyHash};

use super::activity::last_attestation;
use super::cycle_end::BakerTotals;
use super::miss_log;
use crate::hello::tallies::{KeyTally, Tallies, TallyPeriod, Versioned};

pub(super) struct SignatureCounter {
    /// The chain of this node's octez-node.
    pub(super) monitored: Option<ChainId>,
    /// The Unix time at which this process started counting.
    pub(super) started_s: u64,
}

impl SignatureCounter {
    /// Gives each key a tally for its chain, and starts a new day where the cycle is unknown.
    pub(super) fn prepare(&self, tallies: &mut Tallies, state: &StateRef<'_>, now_s: u64) {
        let chain = tallies.chain.as_ref();
        let is_cycle_known = chain.is_some_and(|chain| chain.current_cycle(now_s).is_some());
        if !is_cycle_known {
            // Denunciations are settled when a cycle ends.
            for baker in tallies.bakers.values_mut() {
                baker.denunciations = 0;
            }
        }

        for (&hash, key) in &state.keys {
            let Some(chain) = self.chain_of(key) else {
                continue;
            };
            let new_tally = || self.new_tally(hash, key, chain, state, now_s);
            let tally = (tallies.keys.entry(hash)).or_insert_with(|| Versioned::new(new_tally()));
            if tally.chain != chain {
                **tally = new_tally();
            }

            tally.earliest_attestation =
                (tally.earliest_attestation).or_else(|| last_attestation(key, chain));
            if let Some(finished) = tally.set_time(now_s, is_cycle_known) {
                miss_log::totals(&finished, hash, BakerTotals::default());
            }
        }
    }

    /// Adds the levels that have been signed since the last call.
    pub(super) fn count(&self, tallies: &mut Tallies, state: &StateRef<'_>) {
        for (&hash, tally) in &mut tallies.keys {
            // The state lists all recent levels every time, and `add` skips those already counted.
            let chain = tally.chain;
            let levels = |kind| state.granted_levels(hash, chain, kind);
            tally.attestations.add(&levels(Kind::Attestation));

            // Once the cycle is known, the poll counts the blocks that were actually included, so
            // signed blocks are only a fallback.
            if self.monitored.is_none() || matches!(tally.period, TallyPeriod::Date(_)) {
                tally.blocks.add(&levels(Kind::Block));
            }
        }
    }

    /// Picks octez-node's chain if the key can sign on it, and otherwise the most recently used chain.
    fn chain_of(&self, key: &EnrolledKey) -> Option<ChainId> {
        if let Some(chain) = self.monitored
            && key.policy.chains.first_level(chain).is_some()
        {
            return Some(chain);
        }

        key.watermarks
            .iter()
            .max_by_key(|(_, watermark)| watermark.raised_at_s)
            .map(|((chain, _), _)| *chain)
    }

    fn new_tally(
        &self,
        hash: PublicKeyHash,
        key: &EnrolledKey,
        chain: ChainId,
        state: &StateRef<'_>,
        now_s: u64,
    ) -> KeyTally {
        // Tallies live in memory, so a key that signed before this process started has lost counts.
        // `chains_at_s`, the last change to the key's chains, stands in for when it began signing.
        let has_signed = key
            .watermarks
            .values()
            .any(|watermark| watermark.granted_digest().is_some());
        let is_partial = has_signed && key.chains_at_s < self.started_s;

        // The baker may have attested again in the moment since this node became the leader. If it has
        // done so for longer, there was no outage, and the last leader just didn't send its tallies.
        let attestations = state.grant_history(hash, chain, Kind::Attestation);
        let before_start = attestations.unknown_through();
        let has_just_resumed =
            u32::try_from(attestations.levels().len()).is_ok_and(|count| count < RECENT_LEVELS);
        KeyTally {
            outage_began: before_start.filter(|_| has_just_resumed),
            earliest_attestation: before_start.filter(|_| last_attestation(key, chain).is_some()),
            ..KeyTally::new(chain, now_s, is_partial)
        }
    }
}
