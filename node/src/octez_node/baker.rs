//! RPCs for a delegate's keys. Octez's default access list allows them.

use rules::state::KeyRole;
use serde::Deserialize;
use status::DelegateKey;
use tezos::{Curve, PublicKeyHash};

use super::{OctezError, OctezNode};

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
            let registered: Keys = self.get(&path).await.map_err(suggest_upgrade)?;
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
}

fn suggest_upgrade(mut error: OctezError) -> OctezError {
    if error.is_unreadable {
        error.fix = "if your baker has registered a new type of key, upgrade Quorate before that \
                     key becomes active"
            .to_owned();
    }
    error
}
