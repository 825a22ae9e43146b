//! Reads which keys each baker has registered, and works out whose each of ours is.
//!
//! The chain lists a baker's keys, but can't say which baker a key belongs to, so we need a baker to
//! ask about. It comes from the operator, from another key, or from one of the key's attestations.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use rules::change::RECENT_LEVELS;
use status::BakerLink;
use tezos::{Level, PublicKeyHash};

use super::activity::{KeyActivity, watched_bakers};
use super::poll::{Poll, RETRY_MINUTES};
use crate::hello::tallies::{BakerTally, KeyTally, Tallies};
use crate::octez_node::delegate::Attesters;
use crate::octez_node::{OctezError, OctezNode};

/// What the operator has said about the keys' bakers.
pub(super) struct NamedBakers {
    /// The baker in `node.toml`.
    pub(super) configured: Option<PublicKeyHash>,
    /// The keys that a command has enrolled for a baker that was moving in.
    pub(super) by_key: BTreeMap<PublicKeyHash, PublicKeyHash>,
}

impl NamedBakers {
    /// Returns the baker that is most likely to list a key.
    fn likeliest(&self, key: PublicKeyHash) -> Option<PublicKeyHash> {
        self.by_key.get(&key).copied().or(self.configured)
    }
}

/// The searches for the bakers of unlisted keys. They start over in each cycle, when keys can change.
#[derive(Default)]
pub(super) struct OwnerSearch {
    cycle: u32,
    found: BTreeSet<PublicKeyHash>,
    minutes_to_retry: BTreeMap<PublicKeyHash, u32>,
}

/// The blocks that one poll has read, by the level that they attest.
type Blocks = BTreeMap<Level, Result<Option<Attesters>, OctezError>>;

impl OwnerSearch {
    /// Refreshes the registrations that are due, and links each key to its baker. A key keeps a
    /// confirmed baker until another one turns up.
    pub(super) async fn link_keys(
        &mut self,
        poll: &Poll<'_>,
        tallies: &mut Tallies,
        keys: &[KeyActivity],
        named: &NamedBakers,
    ) {
        self.start_minute(poll.position.cycle);

        let mut refreshed = bakers_to_refresh(poll, tallies, keys);
        let likeliest = |key: &KeyActivity| named.likeliest(key.hash);
        refreshed.extend(
            self.unexplained(tallies, keys)
                .into_iter()
                .filter_map(likeliest),
        );
        for &address in &refreshed {
            let baker = tallies.bakers.entry(address).or_default();
            read_registration(poll.node, address, baker).await;
        }

        let mut blocks = Blocks::new();
        for key in self.unexplained(tallies, keys) {
            let Some(tally) = tallies.keys.get_mut(&key.hash) else {
                continue;
            };
            let Some(address) = self.search(poll, tally, key, &mut blocks).await else {
                continue;
            };

            tally.baker = Some(BakerLink::Confirmed(address));
            self.found.insert(key.hash);
            if refreshed.insert(address) {
                let baker = tallies.bakers.entry(address).or_default();
                read_registration(poll.node, address, baker).await;
            }
        }

        link_listed_keys(tallies, keys);
        link_intended_keys(tallies, keys, named);
    }

    fn start_minute(&mut self, cycle: u32) {
        if self.cycle != cycle {
            *self = Self {
                cycle,
                ..Self::default()
            };
        }
        for minutes in self.minutes_to_retry.values_mut() {
            *minutes = minutes.saturating_sub(1);
        }
    }

    /// Returns the keys that should bake, although no baker lists them and no search has found one.
    fn unexplained<'k>(&self, tallies: &Tallies, keys: &'k [KeyActivity]) -> Vec<&'k KeyActivity> {
        let listed = tallies.bakers_by_listed_key();
        let was_found = |key: &KeyActivity| self.found.contains(&key.hash) && key.baker.is_some();
        keys.iter()
            .filter(|key| key.is_expected_to_bake())
            .filter(|key| !listed.contains_key(&key.hash) && !was_found(key))
            .collect()
    }

    /// Finds the baker of a key that is one itself, or that has attested.
    async fn search(
        &mut self,
        poll: &Poll<'_>,
        tally: &mut KeyTally,
        key: &KeyActivity,
        blocks: &mut Blocks,
    ) -> Option<PublicKeyHash> {
        // This RPC only succeeds for a delegate.
        if poll.node.attestation_counts(key.hash).await.is_ok() {
            return Some(key.hash);
        }

        // An attestation is included in the following block.
        let last = key
            .attestations
            .levels()
            .into_iter()
            .chain(key.last_attestation)
            .filter(|level| *level < poll.position.level)
            .max()?;
        let has_resumed = tally
            .pruned_attestation
            .take_if(|pruned| *pruned != last)
            .is_some();
        let minutes_to_retry = self.minutes_to_retry.entry(key.hash).or_default();
        if *minutes_to_retry > 0 && !has_resumed {
            return None;
        }
        *minutes_to_retry = RETRY_MINUTES;

        // The very last attestation may not have reached its block.
        for back in 0..RECENT_LEVELS {
            let level = Level::new(last.get().checked_sub(back)?)?;
            if let Entry::Vacant(entry) = blocks.entry(level) {
                entry.insert(poll.node.attesters(level.next()?).await);
            }

            match blocks.get(&level)? {
                Ok(Some(attesters)) => {
                    if let Some(delegate) = attesters.delegate_of(key.hash) {
                        return Some(delegate);
                    }
                }
                Ok(None) => {
                    tally.pruned_attestation = (level == last).then_some(last);
                    return None;
                }
                Err(error) => {
                    if error.may_be_transient() {
                        *minutes_to_retry = 0;
                    }
                    return None;
                }
            }
        }
        None
    }
}

/// A deactivated baker is refreshed on every poll, so the operator soon sees that a fix worked. So is
/// the baker of a pending key, whose companion may be registered a moment after it.
fn bakers_to_refresh(
    poll: &Poll<'_>,
    tallies: &Tallies,
    keys: &[KeyActivity],
) -> BTreeSet<PublicKeyHash> {
    let baking_keys = keys.iter().filter(|key| key.is_expected_to_bake());
    let baking_keys: BTreeSet<_> = baking_keys.map(|key| key.hash).collect();
    let is_due = |baker: &BakerTally| {
        let mut pending = baker.keys.iter().filter(|key| key.pending.is_some());
        poll.is_refresh_due(baker.refreshed_at_s)
            || baker.is_deactivated
            || pending.any(|key| baking_keys.contains(&key.hash))
    };

    watched_bakers(keys, tallies)
        .into_keys()
        .filter(|address| {
            tallies
                .bakers
                .get(address)
                .is_some_and(|baker| is_due(baker))
        })
        .collect()
}

/// A failed RPC leaves its previous answer in place.
async fn read_registration(node: &OctezNode, address: PublicKeyHash, baker: &mut BakerTally) {
    match node.delegate_keys(address).await {
        Ok(keys) => {
            baker.keys = keys;
            baker.keys_error = None;
        }
        Err(error) if error.is_unreadable => baker.keys_error = Some(error.to_string()),
        Err(_) => {}
    }
    if let Ok(is_deactivated) = node.is_deactivated(address).await {
        baker.is_deactivated = is_deactivated;
    }
}

fn link_listed_keys(tallies: &mut Tallies, keys: &[KeyActivity]) {
    let listed = tallies.bakers_by_listed_key();
    for key in keys {
        if let Some((tally, address)) = tallies.keys.get_mut(&key.hash).zip(listed.get(&key.hash)) {
            tally.baker = Some(BakerLink::Confirmed(*address));
        }
    }
}

/// Links the remaining enabled keys to the baker that they are meant for, once we have its list.
fn link_intended_keys(tallies: &mut Tallies, keys: &[KeyActivity], named: &NamedBakers) {
    let is_confirmed = |tally: &KeyTally| matches!(tally.baker, Some(BakerLink::Confirmed(_)));

    // Once another key is known to have a baker, a key that nobody has named could be anybody's, and
    // must not show the figures of the baker in `node.toml`.
    let has_key_with_baker = keys.iter().any(|key| {
        let is_linked = tallies
            .keys
            .get(&key.hash)
            .is_some_and(|tally| is_confirmed(tally));
        key.is_expected_to_bake() && (is_linked || named.by_key.contains_key(&key.hash))
    });
    let fallback = named.configured.filter(|_| !has_key_with_baker);

    for key in keys.iter().filter(|key| key.is_enabled) {
        let has_list = |address: &_| {
            tallies
                .bakers
                .get(address)
                .is_some_and(|baker| !baker.keys.is_empty())
        };
        let intended = named.by_key.get(&key.hash).copied().or(fallback);
        if let Some(tally) = tallies.keys.get_mut(&key.hash)
            && !is_confirmed(tally)
        {
            tally.baker = intended.filter(has_list).map(BakerLink::Intended);
        }
    }
}

#[cfg(test)]
mod tests {
    use test_kit::octez_node::MockOctezNode;
    use tezos::ChainId;

    use super::*;

    #[tokio::test]
    async fn failed_rpcs_keep_what_is_known_about_a_baker() {
        let address = PublicKeyHash::from_bytes(&[1; PublicKeyHash::LEN]).unwrap();
        let chain = MockOctezNode::start(ChainId::MAINNET, 100);
        chain.facts().baker = Some((address, address));
        chain.facts().keys = Some((address, None));
        chain.facts().is_deactivated = true;
        let node: OctezNode = chain.head().parse().unwrap();

        let mut baker = BakerTally::default();
        read_registration(&node, address, &mut baker).await;
        let known = baker.clone();
        assert!(known.is_deactivated && !known.keys.is_empty(), "{known:?}");

        chain.facts().unstubbed_status = Some(503);
        read_registration(&node, address, &mut baker).await;
        assert_eq!(baker, known);
    }
}
