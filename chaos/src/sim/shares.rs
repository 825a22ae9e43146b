//! The shared keys of all simulations, and the key with which the baker signs its requests for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use node::keys::share::Share;
use node::request::SignRequest;
use tezos::authentication::authentication_message;
use tezos::{Curve, PublicKey, PublicKeyHash, SecretKey, Sharing};

use super::keys::{KeyPair, pair};

/// A key that is split for three nodes.
#[derive(Debug)]
pub struct Split {
    /// How it is split.
    pub sharing: Sharing,
    /// The shares, as the nodes have them.
    pub shares: BTreeMap<u64, Arc<Share>>,
    /// The same secrets for a traitor, which signs anything with its own.
    pub secrets: BTreeMap<u64, SecretKey>,
}

/// The consensus key and the companion key. The third tz4 key stands for their random coefficient.
static SPLITS: LazyLock<Vec<Split>> = LazyLock::new(|| {
    (0..2)
        .filter_map(|set| split(set, 2, &BTreeSet::from([1, 2, 3])))
        .collect()
});

/// Splits a key again for three nodes. The other threshold key serves as the new coefficient.
pub(super) fn split_again(set: usize, holders: &BTreeSet<u64>) -> Option<Split> {
    split(set, set ^ 1, holders)
}

fn split(set: usize, coefficient: usize, holders: &BTreeSet<u64>) -> Option<Split> {
    let key = pair(Curve::Bls12_381, set)?;
    let random = pair(Curve::Bls12_381, coefficient)?;
    let random = std::slice::from_ref(random.secret());
    let split = || Sharing::split_with(key.secret(), random, holders).ok();
    let ((sharing, secrets), (_, same)) = (split()?, split()?);
    let proof = key.secret().prove_possession(key.public().as_raw())?;
    let shares = same.into_iter().map(|(holder, secret)| {
        let share = Share::new(sharing.clone(), holder, proof.clone(), secret).ok()?;
        Some((holder, Arc::new(share)))
    });
    Some(Split {
        shares: shares.collect::<Option<_>>()?,
        sharing,
        secrets,
    })
}

/// Returns how a key is split in the plans that share it.
#[must_use]
pub fn split_of(key: PublicKeyHash) -> Option<&'static Split> {
    SPLITS
        .iter()
        .find(|split| split.sharing.public_key().hash() == key)
}

/// Returns the key that signs the baker's requests.
#[must_use]
pub fn baker_key() -> Option<Arc<KeyPair>> {
    pair(Curve::Ed25519, 2)
}

/// Returns the setting `bakers` of every node.
pub fn authorized_keys() -> Vec<PublicKey> {
    Vec::from_iter(baker_key().map(|baker| baker.public().clone()))
}

/// Returns a request that `client` has signed.
pub fn signed_request(client: Option<&KeyPair>, key: PublicKeyHash, bytes: Vec<u8>) -> SignRequest {
    let signature = client.map(|client| client.sign(&authentication_message(&key, &bytes)));
    SignRequest {
        key,
        bytes,
        authentication: signature.map(|signature| signature.to_string()),
        version: None,
        authorized_only: false,
    }
}

/// Returns the operation with which a consensus key takes the spendable balance of its baker.
#[must_use]
pub fn drain_operation(key: PublicKeyHash) -> Vec<u8> {
    let (magic, branch, tag, key) = ([0x03], [0xb5; 32], [9], key.to_bytes());
    [magic.as_slice(), &branch, &tag, &key, &[0; 21], &[0; 21]].concat()
}

#[cfg(test)]
mod tests {
    use tezos::message::SignableMessage;

    use super::*;

    #[test]
    fn drain_operation_decodes_as_a_generic_operation() {
        let key = pair(Curve::Bls12_381, 0).unwrap().public().hash();
        assert!(split_of(key).is_some());
        let decoded = SignableMessage::decode(key.curve(), drain_operation(key));
        assert!(
            matches!(decoded, Ok(SignableMessage::Operation(_))),
            "{decoded:?}"
        );
    }
}
