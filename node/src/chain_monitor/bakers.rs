//! Works out which baker a key belongs to before it has attested.
//!
//! The chain lists a delegate's keys, but can't say which delegate a key belongs to, so we need a
//! baker to ask about.

use std::collections::BTreeMap;

use rules::state::State;
use tezos::PublicKeyHash;

use crate::hello::SharedRecords;

/// What the cluster knew about its bakers when a poll began.
#[derive(Default)]
pub(super) struct KnownBakers {
    /// The baker in `node.toml`.
    configured: Option<PublicKeyHash>,
    /// The keys that a command has enrolled for a baker that was moving in.
    named: BTreeMap<PublicKeyHash, PublicKeyHash>,
    /// The keys that the bakers of our enabled keys have registered.
    registered: BTreeMap<PublicKeyHash, PublicKeyHash>,
    has_key_with_baker: bool,
}

impl KnownBakers {
    pub(super) fn new(
        configured: Option<PublicKeyHash>,
        state: &State,
        records: &SharedRecords,
    ) -> Self {
        let mut bakers = Self {
            configured,
            ..Self::default()
        };

        // The registration of a disabled key isn't refreshed.
        for (hash, _) in state.keys.iter().filter(|(_, key)| key.enabled) {
            let named = records.readiness.get(hash).and_then(|record| record.baker);
            bakers.named.extend(named.map(|baker| (*hash, baker)));
            bakers.has_key_with_baker |= named.is_some();

            let Some(tally) = records.tallies.get(hash) else {
                continue;
            };
            bakers.has_key_with_baker |= tally.delegate_address.is_some();
            if let Some(baker) = tally.unlisted_by {
                let keys = tally.listed_instead.iter();
                bakers.registered.extend(keys.map(|key| (key.hash, baker)));
            }
            if let Some(delegate) = &tally.registration {
                let keys = delegate.keys.iter();
                bakers
                    .registered
                    .extend(keys.map(|key| (key.hash, delegate.address)));
            }
        }
        bakers
    }

    /// Returns the baker that is most likely to list a key.
    pub(super) fn likeliest(&self, key: PublicKeyHash) -> Option<PublicKeyHash> {
        self.named.get(&key).copied().or(self.configured)
    }

    /// Returns whether a key can stand for the [likeliest](Self::likeliest) baker, which doesn't list
    /// it.
    ///
    /// Once another key is known to have a baker, a key that nobody has named could be anybody's, and
    /// must not show the figures of the baker in `node.toml`.
    pub(super) fn can_stand_for_likeliest(&self, key: PublicKeyHash) -> bool {
        self.named.contains_key(&key) || !self.has_key_with_baker
    }

    pub(super) fn registered_by(&self, key: PublicKeyHash) -> Option<PublicKeyHash> {
        self.registered.get(&key).copied()
    }
}
