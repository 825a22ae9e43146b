//! Answers the questions that each key's diagnosis asks about all the other keys.
//!
//! The chain lists a delegate's keys, but can't say which delegate a key belongs to, so we often
//! learn about one key from another. Searching for that other key every time would make the status
//! quadratic in the number of keys.

use std::collections::BTreeMap;
use std::ops::Deref;

use rules::state::KeyRole;
use tezos::{ChainId, Level, PublicKeyHash};

use crate::{Delegate, Facts, KeyFacts};

/// [`Facts`], with their keys grouped by chain and by delegate.
pub(crate) struct IndexedFacts<'a> {
    facts: &'a Facts,
    chains: BTreeMap<Option<ChainId>, ChainIndex<'a>>,
    by_delegate: BTreeMap<PublicKeyHash, Vec<&'a KeyFacts>>,
}

/// What the keys on one chain know together.
#[derive(Default)]
pub(crate) struct ChainIndex<'a> {
    /// The highest level that any key has signed, and the age of its earliest signature.
    pub(crate) highest_signed: Option<(Level, u64)>,
    /// The delegates of the enabled keys. The chain monitor no longer refreshes the others.
    pub(crate) delegates: Vec<&'a Delegate>,
    /// Whether an enabled key has been compared with any delegate's list of keys.
    pub(crate) has_key_list: bool,
    /// Whether an enabled consensus key belongs to no baker that we know.
    pub(crate) has_key_without_baker: bool,
    /// Whether one of the `delegates` might sign with any key, because its list is unknown.
    has_unknown_keys: bool,
    listed_by: BTreeMap<PublicKeyHash, Vec<&'a KeyFacts>>,
}

impl<'a> IndexedFacts<'a> {
    pub(crate) fn new(facts: &'a Facts) -> Self {
        let mut chains = BTreeMap::<_, ChainIndex<'_>>::new();
        let mut by_delegate = BTreeMap::<_, Vec<_>>::new();
        for key in facts.enrolled.values() {
            chains.entry(key.chain).or_default().add(key);
            if let Some(delegate) = &key.delegate {
                by_delegate.entry(delegate.address).or_default().push(key);
            }
        }

        Self {
            facts,
            chains,
            by_delegate,
        }
    }

    pub(crate) fn chain_of(&self, key: &KeyFacts) -> &ChainIndex<'a> {
        self.chains.get(&key.chain).unwrap_or(&NO_KEYS)
    }

    /// Returns the keys whose delegate has this address.
    pub(crate) fn keys_of(&self, delegate: PublicKeyHash) -> impl Iterator<Item = &'a KeyFacts> {
        self.by_delegate
            .get(&delegate)
            .into_iter()
            .flatten()
            .copied()
    }
}

impl Deref for IndexedFacts<'_> {
    type Target = Facts;

    fn deref(&self) -> &Facts {
        self.facts
    }
}

static NO_KEYS: ChainIndex<'static> = ChainIndex {
    highest_signed: None,
    delegates: Vec::new(),
    has_key_list: false,
    has_key_without_baker: false,
    has_unknown_keys: false,
    listed_by: BTreeMap::new(),
};

impl<'a> ChainIndex<'a> {
    fn add(&mut self, key: &'a KeyFacts) {
        let signed = key.monitored_signatures().values().copied().max();
        self.highest_signed = self.highest_signed.max(signed);

        for registered in key.delegate.iter().flat_map(|delegate| &delegate.keys) {
            self.listed_by.entry(registered.hash).or_default().push(key);
        }

        if !key.enabled {
            return;
        }
        self.has_key_list |= key.unlisted_by.is_some();
        self.has_key_without_baker |=
            key.policy.role == KeyRole::Consensus && key.baker().is_none();
        if let Some(delegate) = &key.delegate {
            self.has_key_list |= !delegate.keys.is_empty();
            self.has_unknown_keys |= delegate.keys.is_empty();
            self.delegates.push(delegate);
        }
    }

    /// Returns the keys, enabled or not, whose delegate has registered `hash`.
    pub(crate) fn keys_listing(&self, hash: PublicKeyHash) -> impl Iterator<Item = &'a KeyFacts> {
        self.listed_by.get(&hash).into_iter().flatten().copied()
    }

    /// Returns whether any of the `delegates` [signs with](Delegate::signs_with) a key.
    pub(crate) fn any_delegate_signs_with(&self, hash: PublicKeyHash) -> bool {
        self.has_unknown_keys
            || self
                .keys_listing(hash)
                .filter(|key| key.enabled)
                .filter_map(|key| key.delegate.as_ref())
                .any(|delegate| delegate.signs_with(hash))
    }
}
