//! Searches the chain for evidence of a [handover].

use std::collections::{BTreeMap, BTreeSet};

use rules::change::handover::{self, SEARCHED_LEVELS};
use rules::change::{ChainView, Effect, RECENT_LEVELS};
use rules::state::{EnrolledKey, KeyRole, State};
use tezos::{Curve, Level, LevelRound, PublicKeyHash};

use super::{OctezError, OctezNode};

impl OctezNode {
    /// Adds the other signer's last attestation to `view`, for each change that claims to be a
    /// handover. `state` is the one that the changes apply to.
    pub async fn search_handovers(
        &self,
        effects: &[Effect],
        state: &State,
        view: &mut ChainView,
    ) -> Result<(), OctezError> {
        // The keys of one command usually share their imports, and so can share the search.
        let mut keys_by_claim = BTreeMap::<_, Vec<_>>::new();
        for effect in effects {
            let claimed = handover::claimed_levels(effect, self.chain);
            if !claimed.is_empty() {
                keys_by_claim
                    .entry(claimed)
                    .or_default()
                    .push(&effect.after);
            }
        }

        for (claimed, keys) in keys_by_claim {
            let attesters = keys
                .iter()
                .flat_map(|key| possible_attesters(key, state))
                .map(|attester| (attester.public_key.hash(), attester))
                .collect();
            let attested = self.attested_elsewhere(&attesters, &claimed).await?;

            for key in keys {
                if let Some(level) = self.level_of(key, state, &attested).await? {
                    view.handed_over.insert(key.public_key.hash(), level);
                }
            }
        }
        Ok(())
    }

    /// Returns the last level that another signer has attested with each key, either recently or
    /// near a `claimed` level.
    ///
    /// The recent blocks come first, so that there is no evidence unless we also know whether that
    /// signer is still running.
    async fn attested_elsewhere(
        &self,
        keys: &BTreeMap<PublicKeyHash, &EnrolledKey>,
        claimed: &BTreeSet<Level>,
    ) -> Result<BTreeMap<PublicKeyHash, Level>, OctezError> {
        let head = self.synced_header().await?.level;
        let hashes: Vec<_> = keys.keys().copied().collect();
        let is_foreign = |hash: &PublicKeyHash, position: &mut LevelRound| {
            keys.get(hash)
                .is_some_and(|key| handover::is_from_other_signer(key, self.chain, position.level))
        };

        let mut found = ChainView::default();
        self.find_attestations(head, RECENT_LEVELS, &hashes, &mut found)
            .await?;
        found.attested.retain(is_foreign);

        // A block contains the attestations for the level before it.
        for last_block in claimed.iter().rev().filter_map(|level| level.next()) {
            let search = self
                .find_attestations(last_block.min(head), SEARCHED_LEVELS, &hashes, &mut found)
                .await;
            found.attested.retain(is_foreign);

            match search {
                Ok(()) => {}
                Err(error) if found.attested.is_empty() => return Err(error),
                // The oldest blocks may have been pruned, which disproves nothing in the newer ones.
                Err(_) => break,
            }
        }

        let levels = found
            .attested
            .into_iter()
            .map(|(hash, position)| (hash, position.level));
        Ok(levels.collect())
    }

    /// Picks the level in `attested` that belongs to `key`. If the cluster has several keys that
    /// could be its consensus key, the chain says which one is.
    async fn level_of(
        &self,
        key: &EnrolledKey,
        state: &State,
        attested: &BTreeMap<PublicKeyHash, Level>,
    ) -> Result<Option<Level>, OctezError> {
        let attesters = possible_attesters(key, state);
        for attester in &attesters {
            let attester = attester.public_key.hash();
            let Some(&level) = attested.get(&attester) else {
                continue;
            };
            if attesters.len() == 1
                || self
                    .have_same_baker(key.public_key.hash(), attester, level)
                    .await?
            {
                return Ok(Some(level));
            }
        }
        Ok(None)
    }

    /// Returns whether `companion` belongs to the baker for which `attester` has attested `level`.
    async fn have_same_baker(
        &self,
        companion: PublicKeyHash,
        attester: PublicKeyHash,
        level: Level,
    ) -> Result<bool, OctezError> {
        let block = level.next().unwrap_or(Level::MAX);
        let attesters = self.attesters(block).await?;
        let Some(baker) = attesters.and_then(|attesters| attesters.delegate_of(attester)) else {
            return Ok(false);
        };

        let registered = self.delegate_keys(baker).await?;
        Ok(registered.iter().any(|key| key.hash == companion))
    }
}

/// Returns the keys under which a block can list the attestations of `key`. Blocks never name a
/// companion key, only its consensus key.
fn possible_attesters<'a>(key: &EnrolledKey, state: &'a State) -> Vec<&'a EnrolledKey> {
    if key.policy.role != KeyRole::Companion {
        return Vec::from_iter(state.keys.get(&key.public_key.hash()));
    }

    state
        .keys
        .values()
        .filter(|other| {
            other.public_key.curve() == Curve::Bls12_381 && other.policy.role != KeyRole::Companion
        })
        .collect()
}
