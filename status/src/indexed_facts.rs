//! Answers the questions that each key's diagnosis asks about all the other keys.
//!
//! Searching those keys every time would make the status quadratic in their number.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use rules::state::KeyRole;
use tezos::{ChainId, Level, PublicKeyHash};

use crate::{BakerFacts, Facts, KeyView};

/// [`Facts`], with what their keys show together.
pub(crate) struct IndexedFacts<'a> {
    facts: &'a Facts,
    highest_signed: BTreeMap<Option<ChainId>, (Level, u64)>,
    main_keys: BTreeMap<PublicKeyHash, KeyView<'a>>,
    has_several_bakers: bool,
    has_key_list: bool,
    /// Whether an enabled consensus key on the monitored chain belongs to no baker that we know.
    pub(crate) has_key_without_baker: bool,
}

impl<'a> IndexedFacts<'a> {
    pub(crate) fn new(facts: &'a Facts) -> Self {
        let mut highest_signed = BTreeMap::new();
        let mut main_keys = BTreeMap::new();
        for key in facts.all_keys() {
            if let Some(&signed) = key.monitored_signatures().values().max() {
                let highest = highest_signed.entry(key.chain).or_insert(signed);
                *highest = signed.max(*highest);
            }

            if let Some(baker) = key.baker()
                && key.policy.role != KeyRole::Companion
            {
                let main_key = main_keys.entry(baker.address()).or_insert(key);
                if rank(key) > rank(*main_key) {
                    *main_key = key;
                }
            }
        }

        let bakers: BTreeSet<_> = facts
            .all_keys()
            .filter_map(KeyView::baker_address)
            .collect();
        Self {
            facts,
            highest_signed,
            main_keys,
            has_several_bakers: bakers.len() > 1,
            has_key_list: facts
                .enabled_keys()
                .filter_map(KeyView::baker)
                .any(|baker| !baker.registration.keys.is_empty()),
            has_key_without_baker: facts.enabled_keys().any(|key| {
                key.policy.role == KeyRole::Consensus
                    && key.is_on_monitored_chain()
                    && key.baker().is_none()
            }),
        }
    }

    /// Returns the highest level that any key has signed on this key's chain, and the age of its
    /// earliest signature.
    pub(crate) fn highest_signed(&self, key: KeyView<'_>) -> Option<(Level, u64)> {
        self.highest_signed.get(&key.chain).copied()
    }

    /// Returns whether a key has been compared with any baker's list of keys.
    pub(crate) const fn has_compared(&self, key: KeyView<'_>) -> bool {
        self.has_key_list && key.is_on_monitored_chain()
    }

    /// Returns a baker's *main key*, under which its figures are shown. That is the key that signs for
    /// it, if we have one.
    pub(crate) fn main_key(&self, baker: PublicKeyHash) -> Option<PublicKeyHash> {
        self.main_keys.get(&baker).map(|key| key.hash)
    }

    /// Returns the key's baker if this is its main key.
    pub(crate) fn baker_shown_under(&self, key: KeyView<'a>) -> Option<&'a BakerFacts> {
        key.baker()
            .filter(|baker| self.main_key(baker.address()) == Some(key.hash))
    }

    /// Adds a baker's address to a text about it, unless the reader can't be in doubt.
    pub(crate) fn name_baker(&self, text: String, baker: Option<PublicKeyHash>) -> String {
        match baker.map(|baker| baker.to_string()) {
            Some(baker) if self.has_several_bakers && !text.contains(&baker) => {
                format!("{text} (baker {baker})")
            }
            Some(_) | None => text,
        }
    }
}

impl Deref for IndexedFacts<'_> {
    type Target = Facts;

    fn deref(&self) -> &Facts {
        self.facts
    }
}

/// A baker's main key is the one with the highest rank.
fn rank(key: KeyView<'_>) -> impl Ord {
    let is_active = key
        .registration()
        .is_some_and(|delegate| delegate.signs_with(key.hash));
    (key.enabled, is_active, key.activation().is_some())
}
