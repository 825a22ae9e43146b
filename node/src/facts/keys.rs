//! Combines the replicated state and the shared records into facts about each key.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raft_store::state_machine::StateRef;
use rules::state::{Chains, EnrolledKey, KeyRole};
use status::{BakerLink, KeyFacts};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::Observer;
use super::owners::KeyOwners;
use crate::hello::SharedRecords;
use crate::hello::tallies::{KeyTally, Tallies};

impl Observer {
    /// Collects the facts of all enrolled keys. `now_s` must come from the leader's clock.
    pub(super) fn enrolled_keys(
        &self,
        tallies: &Tallies,
        now_s: u64,
    ) -> BTreeMap<PublicKeyHash, KeyFacts> {
        let records = self.records.all();
        let Some(state) = self.cluster.replica().map(|replica| replica.state()) else {
            return BTreeMap::new();
        };

        let sources = Sources {
            state: &state,
            records: &records,
            tallies,
            owners: KeyOwners::new(tallies, &records),
            knows_all_lists: knows_all_lists(tallies),
            now_s,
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
    records: &'a SharedRecords,
    tallies: &'a Tallies,
    owners: KeyOwners<'a>,
    knows_all_lists: bool,
    now_s: u64,
}

impl Sources<'_> {
    fn key_facts(&self, hash: PublicKeyHash, key: &EnrolledKey) -> KeyFacts {
        let tally = self.tallies.keys.get(&hash).map(|tally| &**tally);
        let assignment = self
            .records
            .assignments
            .get(&hash)
            .copied()
            .unwrap_or_default();

        // Oldest first, so that the newest signature of each kind wins if there are several chains.
        let mut grants: Vec<_> = granted_watermarks(self.state, hash, key, self.now_s).collect();
        grants.sort_by_key(|grant| Reverse(grant.age_s));

        // Most facts describe a single chain, preferably the monitored one.
        let last_signed_chain = grants.last().map(|grant| grant.chain);
        let chain = tally
            .map(|tally| tally.chain)
            .or(last_signed_chain)
            .or_else(|| first_listed_chain(key));
        let granted_levels = |kind| match chain {
            Some(chain) => self.state.granted_levels(hash, chain, kind),
            None => Vec::new(),
        };

        let linked = tally.and_then(|tally| tally.baker);
        let baker = self.owners.of(hash, key);
        let has_delegate =
            matches!(baker, Some(BakerLink::Confirmed(_))) && key.policy.role != KeyRole::Companion;

        KeyFacts {
            hash,
            enabled: !key.is_stopped(),
            policy: key.policy.clone(),
            generation: key.generation,
            enrollment_age_s: self.age_s(key.chains_at_s),
            chain,
            first_level: chain.and_then(|chain| unreached_first_level(key, chain)),
            has_watermarks: !key.watermarks.is_empty(),
            last_signed: last_signed_by_kind(grants.iter()),
            signed_on_chain: signed_on_chain(&grants, chain, has_delegate),
            attested_levels: granted_levels(Kind::Attestation),
            baked_levels: granted_levels(Kind::Block),
            last_level_by_baker: last_level_by_baker(key, chain, last_signed_chain),
            attestations: tally.map_or(0, |tally| tally.attestations.count),
            blocks: tally.map_or(0, |tally| tally.blocks.count),
            blocks_due: tally
                .and_then(|tally| tally.blocks_missed?.checked_add(tally.blocks.count)),
            has_incomplete_counts: tally.is_some_and(|tally| tally.is_partial),
            lost_blocks: tally
                .and_then(|tally| tally.lost_blocks.clone())
                .map(|(lost, found_at_s)| (lost, self.age_s(found_at_s))),
            other_signer: self
                .records
                .other_signer_proof(hash, key)
                .map(|proof| (proof.clone(), self.age_s(proof.at_s))),
            // Tallies arrive in batches, so a baker's can follow its key's.
            has_records: tally.is_some()
                && linked.is_none_or(|link| self.tallies.bakers.contains_key(&link.address())),
            baker,
            has_baker_left: linked
                .and_then(|link| self.tallies.bakers.get(&link.address()))
                .is_some_and(|baker| baker.has_left),
            is_presumed_retired: !has_delegate
                && tally.is_some_and(|tally| self.is_presumed_retired(key, tally)),
            is_baker_ready: assignment.is_ready,
        }
    }

    /// A key without a baker counts as retired if octez-node has pruned the block with its last
    /// attestation, and we can tell that no known baker uses it.
    fn is_presumed_retired(&self, key: &EnrolledKey, tally: &KeyTally) -> bool {
        let watermark = key.watermark(tally.chain, Kind::Attestation);
        self.knows_all_lists
            && watermark.is_some_and(|last| Some(last.level) == tally.pruned_attestation)
    }

    const fn age_s(&self, at_s: u64) -> u64 {
        self.now_s.saturating_sub(at_s)
    }
}

/// Returns whether our keys have bakers, and each of those that we still watch has reported its keys.
fn knows_all_lists(tallies: &Tallies) -> bool {
    let mut bakers = (tallies.keys.values())
        .filter_map(|key| tallies.bakers.get(&key.baker?.address()))
        .filter(|baker| !baker.has_left)
        .peekable();
    bakers.peek().is_some() && bakers.all(|baker| !baker.keys.is_empty())
}

/// A watermark that a grant has raised, as opposed to one that only closes levels.
pub(crate) struct GrantedWatermark {
    pub(crate) chain: ChainId,
    kind: Kind,
    level: Level,
    pub(crate) age_s: u64,
}

pub(crate) fn granted_watermarks<'a>(
    state: &'a StateRef<'_>,
    hash: PublicKeyHash,
    key: &'a EnrolledKey,
    now_s: u64,
) -> impl Iterator<Item = GrantedWatermark> {
    key.watermarks
        .iter()
        .filter(|(_, watermark)| watermark.granted_digest().is_some())
        .map(move |(&(chain, kind), watermark)| {
            // Snapshots don't store grant times, so fall back on the watermark's own timestamp.
            let at_s = state
                .granted_at_s(hash, chain, kind)
                .unwrap_or(watermark.raised_at_s);
            GrantedWatermark {
                chain,
                kind,
                level: watermark.level_round.level,
                age_s: now_s.saturating_sub(at_s),
            }
        })
}

/// Returns the level and age in seconds of the last of these grants for each kind of message.
fn last_signed_by_kind<'a>(
    grants: impl Iterator<Item = &'a GrantedWatermark>,
) -> BTreeMap<Kind, (Level, u64)> {
    grants
        .map(|grant| (grant.kind, (grant.level, grant.age_s)))
        .collect()
}

/// Returns the last signatures on `chain` alone, if the key is used both there and elsewhere.
fn signed_on_chain(
    grants: &[GrantedWatermark],
    chain: Option<ChainId>,
    has_delegate: bool,
) -> Option<BTreeMap<Kind, (Level, u64)>> {
    let signed = last_signed_by_kind(grants.iter().filter(|grant| Some(grant.chain) == chain));
    let signs_elsewhere = signed.len() < grants.len();

    // A key that is merely allowed on the monitored chain isn't expected to attest there.
    let is_used_on_chain = has_delegate || !signed.is_empty();

    (signs_elsewhere && is_used_on_chain).then_some(signed)
}

fn first_listed_chain(key: &EnrolledKey) -> Option<ChainId> {
    match &key.policy.chains {
        Chains::Listed(chains) => chains.keys().next().copied(),
        Chains::Any { .. } => None,
    }
}

/// Returns the lowest level that the key may sign, unless a watermark has already reached it.
fn unreached_first_level(key: &EnrolledKey, chain: ChainId) -> Option<Level> {
    key.policy.chains.first_level(chain).filter(|first| {
        key.highest_watermark(chain)
            .is_none_or(|highest| highest.level < *first)
    })
}

/// Returns the bakers' levels on the `preferred` chain, or on `fallback` if no baker has used it.
fn last_level_by_baker(
    key: &EnrolledKey,
    preferred: Option<ChainId>,
    fallback: Option<ChainId>,
) -> BTreeMap<PublicKeyHash, Level> {
    for chain in [preferred, fallback].into_iter().flatten() {
        let levels = baker_levels(key, chain);
        if !levels.is_empty() {
            return levels;
        }
    }
    BTreeMap::new()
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
