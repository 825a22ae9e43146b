//! The status of a module.

use std::collections::BTreeMap;
use std::time::Duration;

use tezos::{PublicKey, PublicKeyHash};
use tokio::time::Instant;

use super::WantedKey;
use crate::{FoundKey, HsmError, KeyName, Token};

/// How long a token that stopped working may be restarting. octez repeats a request for about as
/// long.
pub(super) const RESTART_WINDOW: Duration = Duration::from_secs(10);

/// The status of a module, for health checks, leadership and operators.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModuleStatus {
    /// The token, once it was found.
    pub token: Option<Token>,
    /// The keys that can sign now.
    pub keys: BTreeMap<PublicKeyHash, PublicKey>,
    /// The keys that cannot be used. The others sign.
    pub rejected: Vec<RejectedKey>,
    /// Why no key can sign now.
    pub error: Option<HsmError>,
    /// When the token last worked: it signed a request, or was open without an error. After an
    /// error, being open counts only after [`RESTART_WINDOW`]. `None` if it was never open.
    pub(super) worked_at: Option<Instant>,
}

impl ModuleStatus {
    /// Returns whether the token worked a moment ago, so it may be restarting.
    #[must_use]
    pub fn may_be_restarting(&self) -> bool {
        self.worked_at
            .is_some_and(|at| at.elapsed() < RESTART_WINDOW)
    }
}

/// A key that cannot be used.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RejectedKey {
    /// Its name in the token.
    pub name: KeyName,
    /// Why it cannot be used.
    pub reason: String,
}

/// The key that was first found under each name. After a token was exchanged, another key with the
/// same name is rejected (R29).
#[derive(Debug, Default)]
pub(super) struct KnownKeys(Vec<(KeyName, PublicKeyHash)>);

impl KnownKeys {
    /// Starts with the configured public key hashes.
    pub(super) fn new(wanted: &[WantedKey]) -> Self {
        let configured = wanted
            .iter()
            .filter_map(|key| Some((key.name.clone(), key.public_key_hash?)));
        Self(configured.collect())
    }

    /// Separates the usable keys from the others.
    pub(super) fn sort(
        &mut self,
        found: Vec<FoundKey>,
    ) -> (BTreeMap<PublicKeyHash, PublicKey>, Vec<RejectedKey>) {
        let mut keys = BTreeMap::new();
        let mut rejected = Vec::new();
        for FoundKey { name, key } in found {
            let key = key.map_err(|error| error.what);
            match key.and_then(|key| self.check(&name, key)) {
                Ok(key) => drop(keys.insert(key.hash(), key)),
                Err(reason) => rejected.push(RejectedKey { name, reason }),
            }
        }
        (keys, rejected)
    }

    fn check(&mut self, name: &KeyName, key: PublicKey) -> Result<PublicKey, String> {
        let found = key.hash();
        let known = self.0.iter().find(|(known, _)| known == name);
        match known.map(|(_, hash)| *hash) {
            Some(expected) if expected != found => {
                return Err(format!(
                    "the token has {found} as the {name}, not {expected}; bring back the right token, or \
                     correct node.toml"
                ));
            }
            Some(_) => {}
            None => self.0.push((name.clone(), found)),
        }
        Ok(key)
    }
}
