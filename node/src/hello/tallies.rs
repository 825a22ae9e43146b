//! What the leader's chain monitor has found: one *tally* for the chain, one for each baker, and one
//! for each key, which names its baker.
//!
//! Hellos carry them to the other nodes. Each tally records how far it has got, so a new leader can
//! continue from any copy. They are never stored, and nothing here reads a clock: timestamps are
//! passed in, as seconds since the Unix epoch.

mod baker;
mod chain;
mod key;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use rules::state::{EnrolledKey, KeyRole};
use serde::{Deserialize, Serialize};
use status::BakerLink;
use tezos::PublicKeyHash;

pub(crate) use self::baker::{BakerTally, MissedAttestations};
pub(crate) use self::chain::ChainTally;
pub(crate) use self::key::{KeyTally, LevelCounter, TallyPeriod};
use super::batch_of;

const SECONDS_PER_DAY: u64 = 86_400;

/// All tallies, or a batch of them.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Tallies {
    /// `None` until octez-node has responded.
    pub(crate) chain: Versioned<Option<ChainTally>>,
    pub(crate) bakers: BTreeMap<PublicKeyHash, Versioned<BakerTally>>,
    pub(crate) keys: BTreeMap<PublicKeyHash, Versioned<KeyTally>>,
}

/// A tally, and a number that increases with every change, so that nodes can tell which of two copies
/// is newer.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Versioned<T>(u64, T);

impl Tallies {
    /// Returns the tallies to send in the given round.
    pub(crate) fn batch(&self, round: usize) -> Self {
        Self {
            chain: self.chain.clone(),
            bakers: batch_of(&self.bakers, round),
            keys: batch_of(&self.keys, round),
        }
    }

    /// Adopts any newer tallies.
    pub(crate) fn merge(&mut self, other: Self) {
        self.chain.merge(other.chain);
        merge_all(&mut self.bakers, other.bakers);
        merge_all(&mut self.keys, other.keys);
    }

    /// Adopts the leader's changes to a copy of these tallies, unless a peer has sent a newer version
    /// since that copy was made.
    pub(crate) fn revise(&mut self, mut edited: Self) {
        edited.chain.count_change(Some(&self.chain));
        for (address, baker) in &mut edited.bakers {
            baker.count_change(self.bakers.get(address));
        }
        for (hash, key) in &mut edited.keys {
            key.count_change(self.keys.get(hash));
        }
        self.merge(edited);
    }

    /// Returns the baker whose consensus key this is, has been or will be.
    pub(crate) fn delegate_of(
        &self,
        hash: PublicKeyHash,
        key: &EnrolledKey,
    ) -> Option<&BakerTally> {
        match self.keys.get(&hash)?.baker? {
            BakerLink::Confirmed(address) if key.policy.role != KeyRole::Companion => {
                Some(self.bakers.get(&address)?)
            }
            BakerLink::Confirmed(_) | BakerLink::Intended(_) => None,
        }
    }

    /// Returns the baker of each key that a registration accounts for. The chain can't say which
    /// baker a key belongs to, so this is how we learn of most keys.
    pub(crate) fn bakers_by_listed_key(&self) -> BTreeMap<PublicKeyHash, PublicKeyHash> {
        let mut bakers = BTreeMap::new();
        for (&address, baker) in &self.bakers {
            for key in &baker.keys {
                bakers.insert(key.hash, address);
                // A baker's address is also the hash of its manager key.
                bakers.entry(address).or_insert(address);
            }
        }
        bakers
    }
}

fn merge_all<T>(
    own: &mut BTreeMap<PublicKeyHash, Versioned<T>>,
    other: BTreeMap<PublicKeyHash, Versioned<T>>,
) {
    for (name, tally) in other {
        match own.get_mut(&name) {
            Some(known) => known.merge(tally),
            None => drop(own.insert(name, tally)),
        }
    }
}

impl<T> Versioned<T> {
    pub(crate) const fn new(tally: T) -> Self {
        Self(0, tally)
    }

    fn merge(&mut self, other: Self) {
        if other.0 > self.0 {
            *self = other;
        }
    }

    fn count_change(&mut self, stored: Option<&Self>)
    where
        T: PartialEq,
    {
        if stored.is_none_or(|stored| stored.1 != self.1) {
            self.0 = self.0.saturating_add(1);
        }
    }
}

impl<T> Deref for Versioned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.1
    }
}

impl<T> DerefMut for Versioned<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_to_the_newest_copy_makes_a_new_version() {
        let address = PublicKeyHash::from_bytes(&[0; PublicKeyHash::LEN]).unwrap();
        let with_denunciations = |tallies: &Tallies, count| {
            let mut edited = tallies.clone();
            edited.bakers.entry(address).or_default().denunciations = count;
            edited
        };
        let mut own = Tallies::default();
        let mut peer = Tallies::default();
        for count in [1, 1, 2] {
            peer.revise(with_denunciations(&peer, count));
        }

        let outdated = with_denunciations(&own, 7);
        own.merge(peer);
        own.revise(outdated);
        let Versioned(version, baker) = &own.bakers[&address];
        assert_eq!((*version, baker.denunciations), (2, 2));
    }
}
