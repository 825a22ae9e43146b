//! RPCs for a delegate's keys. Octez's default access list allows them.

use rules::state::KeyRole;
use serde::Deserialize;
use status::{DelegateKey, manual};
use tezos::{Curve, ParseError, PublicKeyHash};

use super::{OctezError, OctezNode};

const UPGRADE_ADVICE: &str = "if your baker has registered a new type of key, upgrade Quorate before that key becomes active";

#[derive(Deserialize)]
struct Keys {
    active: Option<Key>,
    #[serde(default)]
    pendings: Vec<Key>,
}

#[derive(Deserialize)]
struct Key {
    /// This stays text, so that we can explain a type of key that we don't support.
    pkh: String,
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
                let hash = key
                    .pkh
                    .parse()
                    .map_err(|error| unusable_key(baker, &error))?;
                let role = if hash == baker { KeyRole::Baker } else { role };
                if keys.iter().all(|known| known.hash != hash) {
                    keys.push(DelegateKey {
                        hash,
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
        UPGRADE_ADVICE.clone_into(&mut error.fix);
    }
    error
}

fn unusable_key(baker: PublicKeyHash, error: &ParseError) -> OctezError {
    let error = if let ParseError::Unsupported { key_type } = error {
        OctezError::new(
            &format!("{baker} has registered a {key_type} key, which Quorate does not support"),
            format!(
                "keep that key in another signer, or replace it as described under {}",
                manual::section("protocols", "Unsupported keys and accounts")
            ),
        )
    } else {
        OctezError::new(
            &format!("{baker} has registered a key whose {error}"),
            UPGRADE_ADVICE,
        )
    };

    OctezError {
        is_unreadable: true,
        ..error
    }
}
