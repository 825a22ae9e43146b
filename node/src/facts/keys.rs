//! Collects what the agreed state and the witness know of each key.

use std::collections::BTreeMap;

use raft_store::state_machine::StateRef;
use rules::state::{Chains, EnrolledKey};
use status::{Baker, KeyFacts};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::Observer;

/// Returns each high watermark of a key that was granted: its chain, kind and level, and its age in seconds.
pub(crate) fn signed<'a>(
    state: &'a StateRef<'_>,
    (hash, key): (PublicKeyHash, &'a EnrolledKey),
    now_s: u64,
) -> impl Iterator<Item = (ChainId, Kind, Level, u64)> {
    let granted = key
        .watermarks
        .iter()
        .filter(|(_, watermark)| watermark.granted().0.is_some());
    granted.map(move |(&(chain, kind), watermark)| {
        // A snapshot has only the time for the limit of levels.
        let at_s = state
            .granted_at_s(hash, chain, kind)
            .unwrap_or(watermark.raised_at_s);
        (
            chain,
            kind,
            watermark.level_round.level,
            now_s.saturating_sub(at_s),
        )
    })
}

/// Returns the last level of each baker. A wrong request far above the attestations must not put the others behind.
fn bakers(key: &EnrolledKey, chain: ChainId) -> BTreeMap<PublicKeyHash, Level> {
    let next = key
        .watermarks
        .get(&(chain, Kind::Attestation))
        .and_then(|it| it.level_round.level.next())
        .unwrap_or(Level::MAX);
    key.bakers_on(chain)
        .filter_map(|(baker, it)| {
            Some((
                baker,
                it.given
                    .values()
                    .map(|at| at.level)
                    .filter(|level| *level <= next)
                    .max()?,
            ))
        })
        .collect()
}

impl Observer {
    /// `now_s` is the time of the leader's clock.
    pub(super) fn enrolled(&self, now_s: u64) -> BTreeMap<PublicKeyHash, KeyFacts> {
        let (records, age) = (self.witness.records(), |at_s| now_s.saturating_sub(at_s));
        let Some(state) = self.cluster.replica().map(|replica| replica.state()) else {
            return BTreeMap::new();
        };
        let keys = state.keys.iter().map(|(&hash, key)| {
            let tally = records.tallies.get(&hash);
            let listed = match &key.policy.chains {
                Chains::Listed(chains) => chains.keys().next().copied(),
                Chains::Any { .. } => None,
            };
            let mut signed: Vec<_> = signed(&state, (hash, key), now_s).collect();
            // The newest of each kind last.
            signed.sort_by_key(|(.., age_s)| std::cmp::Reverse(*age_s));
            let chain = tally
                .map(|tally| tally.chain)
                .or_else(|| signed.last().map(|(chain, ..)| *chain))
                .or(listed);
            let levels = |kind| {
                chain
                    .map(|chain| state.granted_levels(hash, chain, kind))
                    .unwrap_or_default()
            };
            let first = |chain| {
                key.policy
                    .chains
                    .first_level(chain)
                    .filter(|first| key.highest(chain).is_none_or(|at| at.level < *first))
            };
            let chains = chain
                .into_iter()
                .chain(signed.last().map(|(chain, ..)| *chain));
            let bakers = chains
                .map(|chain| bakers(key, chain))
                .find(|it| !it.is_empty())
                .unwrap_or_default();
            let blocks = tally.map_or(0, |tally| tally.blocks.count);
            // Not if the octez-node has been silent for minutes.
            let is_current =
                |at_s| age(at_s) < (self.config.times.minute().saturating_mul(5).as_secs() / 2);
            KeyFacts {
                hash,
                enabled: key.enabled,
                policy: key.policy.clone(),
                generation: key.generation,
                enrolled_s: age(key.chains_at_s),
                chain,
                first_level: chain.and_then(first),
                head: tally.and_then(|tally| Some((tally.head?, age(tally.head_at_s)))),
                signed: signed
                    .into_iter()
                    .map(|(_, kind, level, age_s)| (kind, (level, age_s)))
                    .collect(),
                attested: levels(Kind::Attestation),
                baked: levels(Kind::Block),
                bakers,
                attestations: tally.map_or(0, |tally| tally.attestations.count),
                blocks: (
                    blocks,
                    tally.and_then(|tally| tally.blocks_missed?.checked_add(blocks)),
                ),
                is_partial: tally.is_some_and(|tally| tally.is_partial),
                missed: tally
                    .and_then(|tally| tally.missed)
                    .filter(|it| is_current(it.at_s))
                    .map(|it| it.levels),
                missed_s: tally.map(|tally| age(tally.missed_after_s)),
                missing: tally.map_or(0, |tally| tally.missing.count),
                denunciations: records.denunciations(hash),
                other_signer: records
                    .finding(hash, key)
                    .map(|finding| (finding.clone(), age(finding.at_s))),
                baker: tally.and_then(|tally| {
                    let baker = tally.baker.clone()?;
                    Some(Baker {
                        is_deactivated: baker.is_deactivated && is_current(tally.head_at_s),
                        ..baker
                    })
                }),
                adoption: tally.and_then(|tally| tally.adoption.clone()),
            }
        });
        keys.map(|key| (key.hash, key)).collect()
    }
}
