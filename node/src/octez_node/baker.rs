//! RPCs for a delegate's keys and recent attestations. Octez's default access list allows them.

use rules::state::KeyRole;
use serde::Deserialize;
use serde_json::Value;
use status::DelegateKey;
use tezos::{Curve, Level, PublicKeyHash};

use super::{OctezError, OctezNode};

/// The number of blocks in a minute on Mainnet.
const RECENT_BLOCKS: u32 = 10;

#[derive(Deserialize)]
struct Keys {
    active: Option<Key>,
    #[serde(default)]
    pendings: Vec<Key>,
}

#[derive(Deserialize)]
struct Key {
    pkh: PublicKeyHash,
    cycle: Option<u32>,
}

impl OctezNode {
    /// Returns a delegate's consensus keys and then its companion keys, active before pending.
    pub async fn delegate_keys(
        &self,
        baker: PublicKeyHash,
    ) -> Result<Vec<DelegateKey>, OctezError> {
        let mut keys: Vec<DelegateKey> = Vec::new();
        for (name, role) in [
            ("consensus_key", KeyRole::Consensus),
            ("companion_key", KeyRole::Companion),
        ] {
            // Only a tz4 key needs a companion.
            if role == KeyRole::Companion
                && keys.iter().all(|key| key.hash.curve() != Curve::Bls12_381)
            {
                break;
            }

            let path = format!("/chains/main/blocks/head/context/delegates/{baker}/{name}");
            let registered: Keys = self.get(&path).await?;
            for key in registered.active.into_iter().chain(registered.pendings) {
                let role = if key.pkh == baker {
                    KeyRole::Baker
                } else {
                    role
                };
                if keys.iter().all(|known| known.hash != key.pkh) {
                    keys.push(DelegateKey {
                        hash: key.pkh,
                        role,
                        pending: key.cycle,
                    });
                }
            }
        }
        Ok(keys)
    }

    /// Returns the last level that any of these keys attested in the past minute. `None` doesn't
    /// prove that the baker is stopped, because a small delegate may have had no rights.
    pub async fn last_attested(&self, keys: &[PublicKeyHash]) -> Result<Option<Level>, OctezError> {
        let (_, head) = self.head().await?;
        let keys: Vec<Value> = keys.iter().map(|key| key.to_string().into()).collect();

        for block in (0..RECENT_BLOCKS).filter_map(|back| head.get().checked_sub(back)) {
            // Validation pass 0 contains the consensus operations.
            let operations = self
                .get(&format!("/chains/main/blocks/{block}/operations/0"))
                .await?;
            if signed_by(&operations, &keys).is_some() {
                // A block contains the attestations for the previous level.
                return Ok(Level::new(block.saturating_sub(1)));
            }
        }
        Ok(None)
    }
}

/// Searches operations for the object that names one of these keys as its signer. That is either a
/// single attestation's metadata, or a committee member of an aggregate.
pub(super) fn signed_by<'a>(value: &'a Value, keys: &[Value]) -> Option<&'a Value> {
    let is_match = ["consensus_key", "consensus_pkh"]
        .into_iter()
        .filter_map(|name| value.get(name))
        .any(|signer| keys.contains(signer));
    if is_match {
        return Some(value);
    }

    match value {
        Value::Object(fields) => fields.values().find_map(|field| signed_by(field, keys)),
        Value::Array(items) => items.iter().find_map(|item| signed_by(item, keys)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}
