//! Combines the replicated state and the chain monitor's records into facts about each key.
//!
//! A *tally* is what the chain monitor has observed about one key on the monitored chain.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raft_store::state_machine::StateRef;
use rules::state::{Chains, EnrolledKey};
use status::KeyFacts;
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::Observer;
use crate::hello::WitnessRecords;

impl Observer {
    /// Collects the facts of all enrolled keys. `now_s` must come from the leader's clock.
    pub(super) fn enrolled(&self, now_s: u64) -> BTreeMap<PublicKeyHash, KeyFacts> {
        let records = self.witness.records();
        let Some(state) = self.cluster.replica().map(|replica| replica.state()) else {
            return BTreeMap::new();
        };

        let sources = Sources {
            state: &state,
            records: &records,
            now_s,
            stale_after_s: self.config.times.minute().saturating_mul(5).as_secs() / 2,
        };
        state
            .keys
            .iter()
            .map(|(&hash, key)| (hash, sources.key_facts(hash, key)))
            .collect()
    }
}

struct Sources<'a> {
    state: &'a StateRef<'a>,
    records: &'a WitnessRecords,
    now_s: u64,
    /// The age at which a response from octez-node is ignored. Polls are a minute apart, so two and
    /// a half minutes allow for one that fails.
    stale_after_s: u64,
}

impl Sources<'_> {
    fn key_facts(&self, hash: PublicKeyHash, key: &EnrolledKey) -> KeyFacts {
        let tally = self.records.tallies.get(&hash);

        // Oldest first, so that the newest signature of each kind wins if there are several chains.
        let mut signed: Vec<_> = granted_watermarks(self.state, (hash, key), self.now_s).collect();
        signed.sort_by_key(|(.., age_s)| Reverse(*age_s));

        let last_signed_chain = signed.last().map(|(chain, ..)| *chain);
        let listed_chain = match &key.policy.chains {
            Chains::Listed(chains) => chains.keys().next().copied(),
            Chains::Any { .. } => None,
        };
        // Most facts describe a single chain, preferably the monitored one.
        let chain = tally
            .map(|tally| tally.chain)
            .or(last_signed_chain)
            .or(listed_chain);

        let signed_on_chain: BTreeMap<_, _> = signed
            .iter()
            .filter(|(signed_chain, ..)| Some(*signed_chain) == chain)
            .map(|&(_, kind, level, age_s)| (kind, (level, age_s)))
            .collect();
        let signs_elsewhere = signed_on_chain.len() < signed.len();
        // A key that is merely allowed on the monitored chain isn't expected to attest there.
        let is_used_on_chain =
            !signed_on_chain.is_empty() || tally.is_some_and(|tally| tally.delegate.is_some());

        let granted_levels = |kind| match chain {
            Some(chain) => self.state.granted_levels(hash, chain, kind),
            None => Vec::new(),
        };
        // If no baker has used that chain, show the bakers of the one that was signed for last.
        let last_level_by_baker = [chain, last_signed_chain]
            .into_iter()
            .flatten()
            .map(|chain| baker_levels(key, chain))
            .find(|levels| !levels.is_empty())
            .unwrap_or_default();

        let blocks = tally.map_or(0, |tally| tally.blocks.count);
        let missed = tally
            .and_then(|tally| tally.missed)
            .filter(|missed| self.is_current(missed.at_s));
        // While octez-node's head is stalled, an unchanged miss count isn't a successful check.
        let is_stalled = tally.is_some_and(|tally| tally.is_stalled);
        let delegate = tally.and_then(|tally| {
            let mut delegate = tally.baker.clone()?;
            delegate.is_deactivated &= self.is_current(tally.head_at_s);
            Some(delegate)
        });

        KeyFacts {
            hash,
            enabled: key.enabled,
            policy: key.policy.clone(),
            generation: key.generation,
            enrollment_age_s: self.age_s(key.chains_at_s),
            chain,
            first_level: chain.and_then(|chain| unreached_first_level(key, chain)),
            head: tally.and_then(|tally| Some((tally.head?, self.age_s(tally.head_at_s)))),
            last_signed: signed
                .into_iter()
                .map(|(_, kind, level, age_s)| (kind, (level, age_s)))
                .collect(),
            signed_on_chain: (signs_elsewhere && is_used_on_chain).then_some(signed_on_chain),
            attested_levels: granted_levels(Kind::Attestation),
            baked_levels: granted_levels(Kind::Block),
            last_level_by_baker,
            attestations: tally.map_or(0, |tally| tally.attestations.count),
            blocks,
            blocks_due: tally.and_then(|tally| tally.blocks_missed?.checked_add(blocks)),
            has_incomplete_counts: tally.is_some_and(|tally| tally.is_partial),
            missed_attestations: missed.map(|missed| missed.levels),
            miss_check_age_s: missed
                .filter(|_| !is_stalled)
                .map(|missed| self.age_s(missed.at_s)),
            recent_misses: tally
                .map(|tally| tally.recent_misses.clone())
                .unwrap_or_default(),
            last_miss_age_s: tally.map(|tally| self.age_s(tally.missed_after_s)),
            miss_streak: tally.map_or(0, |tally| tally.missing.count),
            denunciations: self.records.denunciations(hash),
            other_signer: self
                .records
                .other_signer_proof(hash, key)
                .map(|proof| (proof.clone(), self.age_s(proof.at_s))),
            delegate,
            upcoming_protocol: tally.and_then(|tally| tally.adoption.clone()),
        }
    }

    const fn age_s(&self, at_s: u64) -> u64 {
        self.now_s.saturating_sub(at_s)
    }

    const fn is_current(&self, at_s: u64) -> bool {
        self.age_s(at_s) < self.stale_after_s
    }
}

/// Returns the chain, kind, level and age in seconds of each watermark that a grant has raised.
pub(crate) fn granted_watermarks<'a>(
    state: &'a StateRef<'_>,
    (hash, key): (PublicKeyHash, &'a EnrolledKey),
    now_s: u64,
) -> impl Iterator<Item = (ChainId, Kind, Level, u64)> {
    key.watermarks
        .iter()
        .filter(|(_, watermark)| watermark.granted().0.is_some())
        .map(move |(&(chain, kind), watermark)| {
            // Snapshots don't store grant times, so fall back on the watermark's own timestamp.
            let at_s = state
                .granted_at_s(hash, chain, kind)
                .unwrap_or(watermark.raised_at_s);
            let age_s = now_s.saturating_sub(at_s);
            (chain, kind, watermark.level_round.level, age_s)
        })
}

/// Returns the lowest level that the key may sign, unless a watermark has already reached it.
fn unreached_first_level(key: &EnrolledKey, chain: ChainId) -> Option<Level> {
    key.policy.chains.first_level(chain).filter(|first| {
        key.highest_watermark(chain)
            .is_none_or(|highest| highest.level < *first)
    })
}

/// Returns the last level signed for each of a key's redundant bakers.
fn baker_levels(key: &EnrolledKey, chain: ChainId) -> BTreeMap<PublicKeyHash, Level> {
    // A stray request far above the attestations must not make the other bakers look behind.
    let plausible_max = key
        .watermarks
        .get(&(chain, Kind::Attestation))
        .and_then(|watermark| watermark.level_round.level.next())
        .unwrap_or(Level::MAX);

    key.bakers_on(chain)
        .filter_map(|(baker, history)| {
            let last = history
                .received
                .values()
                .map(|given| given.level)
                .filter(|level| *level <= plausible_max)
                .max()?;
            Some((baker, last))
        })
        .collect()
}
