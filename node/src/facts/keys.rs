//! Combines the replicated state and the shared records into facts about each key.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raft_store::state_machine::StateRef;
use rules::state::{Chains, EnrolledKey};
use status::{
    Allowances, BakerMisses, CycleReadings, DalParticipation, Delegate, KeyFacts, SeedNonces,
};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::Observer;
use crate::chain_monitor::REFRESH_MINUTES;
use crate::hello::SharedRecords;
use crate::hello::tally::{MissedAttestations, Tally, TallyPeriod};

impl Observer {
    /// Collects the facts of all enrolled keys. `now_s` must come from the leader's clock.
    pub(super) fn enrolled_keys(&self, now_s: u64) -> BTreeMap<PublicKeyHash, KeyFacts> {
        let records = self.records.all();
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
    records: &'a SharedRecords,
    now_s: u64,
    /// The age at which a response from octez-node is ignored. Polls are a minute apart, so two and
    /// a half minutes allow for one that fails.
    stale_after_s: u64,
}

impl Sources<'_> {
    fn key_facts(&self, hash: PublicKeyHash, key: &EnrolledKey) -> KeyFacts {
        let tally = self.records.tallies.get(&hash);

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

        KeyFacts {
            hash,
            enabled: !key.is_stopped(),
            policy: key.policy.clone(),
            generation: key.generation,
            enrollment_age_s: self.age_s(key.chains_at_s),
            chain,
            first_level: chain.and_then(|chain| unreached_first_level(key, chain)),
            has_watermarks: !key.watermarks.is_empty(),
            head: tally.and_then(|tally| Some((tally.head?, self.age_s(tally.head_at_s)))),
            last_signed: last_signed_by_kind(grants.iter()),
            signed_on_chain: signed_on_chain(&grants, chain, tally),
            attested_levels: granted_levels(Kind::Attestation),
            baked_levels: granted_levels(Kind::Block),
            last_level_by_baker: last_level_by_baker(key, chain, last_signed_chain),
            attestations: tally.map_or(0, |tally| tally.attestations.count),
            blocks: tally.map_or(0, |tally| tally.blocks.count),
            blocks_due: tally
                .and_then(|tally| tally.blocks_missed?.checked_add(tally.blocks.count)),
            has_incomplete_counts: tally.is_some_and(|tally| tally.is_partial),
            missed_attestations: tally
                .and_then(|tally| self.current_misses(tally))
                .map(|missed| missed.levels),
            miss_check_age_s: tally.and_then(|tally| self.miss_check_age_s(tally)),
            recent_misses: tally
                .map(|tally| tally.recent_misses.clone())
                .unwrap_or_default(),
            last_miss_age_s: tally.map(|tally| self.age_s(tally.missed_after_s)),
            miss_streak: tally.map_or(0, |tally| tally.miss_streak.count),
            has_lost_miss_count: tally.is_some_and(|tally| self.has_lost_miss_count(tally)),
            baker_misses: tally.and_then(|tally| self.baker_misses(tally)),
            lost_blocks: tally
                .and_then(|tally| tally.lost_blocks.clone())
                .map(|(lost, found_at_s)| (lost, self.age_s(found_at_s))),
            is_dal_stalled: tally
                .and_then(|tally| self.dal_participation(tally))
                .is_some_and(|participation| participation.has_stopped()),
            allowances: tally
                .map(|tally| self.allowances(tally))
                .unwrap_or_default(),
            has_no_rights: tally
                .and_then(|tally| self.cycle_readings(tally))
                .is_some_and(CycleReadings::has_no_rights),
            low_baking_power: tally.and_then(|tally| self.cycle_readings(tally)?.low_baking_power),
            overdue_nonce: tally.and_then(|tally| self.overdue_nonce(tally)),
            denunciations: self.records.denunciations(hash),
            other_signer: self
                .records
                .other_signer_proof(hash, key)
                .map(|proof| (proof.clone(), self.age_s(proof.at_s))),
            delegate: tally.and_then(|tally| self.delegate(tally)),
            delegate_keys_error: tally.and_then(|tally| tally.delegate_keys_error.clone()),
            unlisted_by: tally.and_then(unlisted_by),
            is_presumed_retired: tally
                .is_some_and(|tally| self.is_presumed_retired(hash, key, tally)),
            cycle: tally.and_then(|tally| match tally.period {
                TallyPeriod::Cycle(cycle) => Some(cycle),
                TallyPeriod::Date(_) => None,
            }),
            is_baker_ready: self
                .records
                .readiness
                .get(&hash)
                .is_some_and(|report| report.is_ready),
            activation_level: tally.and_then(|tally| tally.activation_level),
            upcoming_protocol: tally.and_then(|tally| tally.upcoming_protocol.clone()),
        }
    }

    /// Returns the count of misses if it is recent, and if this key is responsible for them.
    fn current_misses(&self, tally: &Tally) -> Option<MissedAttestations> {
        tally
            .missed
            .filter(|missed| self.is_current(missed.at_s) && tally.baker_misses.is_none())
    }

    fn baker_misses(&self, tally: &Tally) -> Option<BakerMisses> {
        let counted_at_s = tally.missed?.at_s;
        tally.baker_misses.filter(|_| self.is_current(counted_at_s))
    }

    fn dal_participation(&self, tally: &Tally) -> Option<DalParticipation> {
        let (participation, read_at_s) = tally.dal?;
        self.still_holds(read_at_s).then_some(participation)
    }

    fn cycle_readings<'t>(&self, tally: &'t Tally) -> Option<&'t CycleReadings> {
        let read_at_s = tally.missed?.at_s;
        tally
            .cycle_readings
            .as_ref()
            .filter(|_| self.still_holds(read_at_s))
    }

    fn allowances(&self, tally: &Tally) -> Allowances {
        let Some(readings) = self.cycle_readings(tally) else {
            return Allowances::default();
        };

        let uses_dal = self
            .dal_participation(tally)
            .is_some_and(|participation| participation.uses_dal());
        let mut allowances = readings.allowances();
        allowances.dal.take_if(|_| !uses_dal);
        allowances
    }

    fn overdue_nonce(&self, tally: &Tally) -> Option<(Level, u64)> {
        let SeedNonces::Overdue { level, deadline_s } = self.cycle_readings(tally)?.seed_nonces?
        else {
            return None;
        };
        Some((level, deadline_s.checked_sub(self.now_s)?))
    }

    fn has_lost_miss_count(&self, tally: &Tally) -> bool {
        let lags_behind_head = |missed: MissedAttestations| {
            tally.head_at_s.saturating_sub(missed.at_s) > self.stale_after_s
        };
        self.is_current(tally.head_at_s) && tally.missed.is_some_and(lags_behind_head)
    }

    fn miss_check_age_s(&self, tally: &Tally) -> Option<u64> {
        // While octez-node's head is stalled, an unchanged miss count isn't a successful check.
        if tally.is_stalled {
            return None;
        }

        let missed = self.current_misses(tally)?;
        Some(self.age_s(missed.at_s))
    }

    /// A key counts as retired if octez-node has pruned the block with its last attestation, and no
    /// known delegate uses the key.
    fn is_presumed_retired(&self, hash: PublicKeyHash, key: &EnrolledKey, tally: &Tally) -> bool {
        let watermark = key.watermark(tally.chain, Kind::Attestation);
        let is_pruned = watermark.is_some_and(|last| Some(last.level) == tally.pruned_attestation);
        if !is_pruned || tally.registration.is_some() {
            return false;
        }

        // If `node.toml` names no baker, the other keys' delegates are all that we can compare with.
        let mut delegates = self
            .records
            .tallies
            .values()
            .filter_map(|other| other.registration.as_ref())
            .peekable();
        let has_compared = tally.unlisted_by.is_some() || delegates.peek().is_some();
        has_compared && !delegates.any(|delegate| delegate.signs_with(hash))
    }

    fn delegate(&self, tally: &Tally) -> Option<Delegate> {
        let mut delegate = tally.registration.clone()?;
        // If our data is stale, the operator may have reactivated the delegate since.
        delegate.is_deactivated &= self.is_current(tally.head_at_s);
        Some(delegate)
    }

    const fn age_s(&self, at_s: u64) -> u64 {
        self.now_s.saturating_sub(at_s)
    }

    const fn is_current(&self, at_s: u64) -> bool {
        self.age_s(at_s) < self.stale_after_s
    }

    /// Returns whether a verdict on the cycle's rewards still applies. It must outlast a restart of
    /// octez-node, but without new readings, nothing else could clear its problem.
    fn still_holds(&self, read_at_s: u64) -> bool {
        self.age_s(read_at_s) < self.stale_after_s.saturating_mul(REFRESH_MINUTES.into())
    }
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
    tally: Option<&Tally>,
) -> Option<BTreeMap<Kind, (Level, u64)>> {
    let signed = last_signed_by_kind(grants.iter().filter(|grant| Some(grant.chain) == chain));
    let signs_elsewhere = signed.len() < grants.len();

    // A key that is merely allowed on the monitored chain isn't expected to attest there.
    let has_delegate = tally.is_some_and(|tally| tally.delegate_address.is_some());
    let is_used_on_chain = has_delegate || !signed.is_empty();

    (signs_elsewhere && is_used_on_chain).then_some(signed)
}

fn unlisted_by(tally: &Tally) -> Option<Delegate> {
    Some(Delegate {
        address: tally.unlisted_by?,
        keys: tally.listed_instead.clone(),
        is_deactivated: false,
    })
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
