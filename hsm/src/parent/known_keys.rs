//! Pins each key name to one public key, so that swapping the token can't substitute a key (R29).
//!
//! Another token could use the same name for a different key. The expected keys outlive a
//! reconnect, but are kept only in memory.

use std::collections::BTreeMap;

use tezos::{PublicKey, PublicKeyHash};

use super::config::WantedKey;
use super::status::RejectedKey;
use crate::{FoundKey, KeyName};

/// The expected key for each name: the configured one, or else the first one found.
#[derive(Debug, Default)]
pub(super) struct KnownKeys {
    pinned: Vec<PinnedKey>,
}

#[derive(Debug)]
struct PinnedKey {
    name: KeyName,
    hash: PublicKeyHash,
}

impl KnownKeys {
    pub(super) fn new(wanted: &[WantedKey]) -> Self {
        let mut pinned = Vec::new();
        for key in wanted {
            if let Some(hash) = key.public_key_hash {
                let name = key.name.clone();
                pinned.push(PinnedKey { name, hash });
            }
        }
        Self { pinned }
    }

    /// Separates the usable keys from the rejected ones, and pins any names that are new.
    pub(super) fn admit(
        &mut self,
        found: Vec<FoundKey>,
    ) -> (BTreeMap<PublicKeyHash, PublicKey>, Vec<RejectedKey>) {
        let mut keys = BTreeMap::new();
        let mut rejected = Vec::new();

        for FoundKey { name, key } in found {
            let result = key
                .map_err(|error| error.message)
                .and_then(|key| self.pin(&name, key));
            match result {
                Ok(key) => {
                    keys.insert(key.hash(), key);
                }
                Err(reason) => rejected.push(RejectedKey { name, reason }),
            }
        }

        (keys, rejected)
    }

    fn pin(&mut self, name: &KeyName, key: PublicKey) -> Result<PublicKey, String> {
        let found = key.hash();
        let Some(pinned) = self.pinned.iter().find(|pinned| pinned.name == *name) else {
            self.pinned.push(PinnedKey {
                name: name.clone(),
                hash: found,
            });
            return Ok(key);
        };

        let expected = pinned.hash;
        if found != expected {
            return Err(format!(
                "the {name} is {found} instead of the expected {expected}; reconnect the original \
                 token, or correct node.toml"
            ));
        }
        Ok(key)
    }
}
