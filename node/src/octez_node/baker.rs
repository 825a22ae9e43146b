//! What the chain says about a baker. An octez-node answers these requests from other machines by default.

use rules::state::KeyRole;
use serde::Deserialize;
use serde_json::Value;
use status::BakerKey;
use tezos::{Curve, Level, PublicKeyHash};

use super::OctezError;
use super::OctezNode;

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
    /// Returns the consensus keys of a baker, the active one first, then its companion keys.
    pub async fn keys_of(&self, baker: PublicKeyHash) -> Result<Vec<BakerKey>, OctezError> {
        let mut keys: Vec<BakerKey> = Vec::new();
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
            let found: Keys = self.get(&path).await?;
            for key in found.active.into_iter().chain(found.pendings) {
                let role = if key.pkh == baker {
                    KeyRole::Baker
                } else {
                    role
                };
                if keys.iter().all(|known| known.hash != key.pkh) {
                    keys.push(BakerKey {
                        hash: key.pkh,
                        role,
                        pending: key.cycle,
                    });
                }
            }
        }
        Ok(keys)
    }

    /// Returns the last level that one of these keys has attested in the last minute. A small baker may have had no turn.
    pub async fn last_attested(&self, keys: &[PublicKeyHash]) -> Result<Option<Level>, OctezError> {
        let (_, head) = self.head().await?;
        let keys: Vec<Value> = keys.iter().map(|key| key.to_string().into()).collect();
        for block in (0..RECENT_BLOCKS).filter_map(|back| head.get().checked_sub(back)) {
            let operations = self
                .get(&format!("/chains/main/blocks/{block}/operations/0"))
                .await?;
            if signed_by(&operations, &keys).is_some() {
                // A block has the attestations of the one before.
                return Ok(Level::new(block.saturating_sub(1)));
            }
        }
        Ok(None)
    }
}

/// Returns the object that names one of these keys: the metadata of a single attestation, or a member of the
/// committee of an aggregated one.
pub(super) fn signed_by<'a>(value: &'a Value, keys: &[Value]) -> Option<&'a Value> {
    let mut signers = ["consensus_key", "consensus_pkh"]
        .into_iter()
        .filter_map(|name| value.get(name));
    if signers.any(|signer| keys.contains(signer)) {
        return Some(value);
    }
    let fields = value
        .as_object()
        .into_iter()
        .flat_map(|object| object.values());
    let mut parts = fields.chain(value.as_array().into_iter().flatten());
    parts.find_map(|part| signed_by(part, keys))
}
