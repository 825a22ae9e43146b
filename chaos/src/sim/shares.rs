//! The threshold test keys, and authenticated requests for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use node::keys::share::Share;
use node::request::SignRequest;
use rules::NodeId;
use tezos::authentication::authentication_message;
use tezos::{Curve, PublicKey, PublicKeyHash, SecretKey, Sharing};

use super::keys::{KeyPair, pair};

/// A key that is split among three nodes.
#[derive(Debug)]
pub struct Split {
    pub sharing: Sharing,
    /// Each node's share, by node ID.
    pub shares: BTreeMap<u64, Arc<Share>>,
    /// The secrets inside the shares, with which a Byzantine node can sign without a grant.
    pub secrets: BTreeMap<u64, SecretKey>,
}

/// The consensus key and the companion key. The third tz4 key serves as their random coefficient.
static SPLITS: LazyLock<Vec<Split>> = LazyLock::new(|| {
    (0..2)
        .filter_map(|set| split(set, 2, &BTreeSet::from([1, 2, 3])))
        .collect()
});

/// Splits a key again for three nodes. The other threshold key serves as the new coefficient.
pub(super) fn resplit(set: usize, holders: &BTreeSet<u64>) -> Option<Split> {
    split(set, set ^ 1, holders)
}

fn split(set: usize, coefficient: usize, holders: &BTreeSet<u64>) -> Option<Split> {
    let key = pair(Curve::Bls12_381, set)?;
    let random = pair(Curve::Bls12_381, coefficient)?;
    let random = std::slice::from_ref(random.secret());
    let proof = key.secret().prove_possession(key.public().as_raw())?;

    // Secret keys can't be cloned, so split twice to obtain a second copy of each.
    let (sharing, secrets) = Sharing::split_with(key.secret(), random, holders).ok()?;
    let (_, copies) = Sharing::split_with(key.secret(), random, holders).ok()?;

    let mut shares = BTreeMap::new();
    for (holder, secret) in copies {
        let share = Share::new(sharing.clone(), NodeId(holder), proof.clone(), secret).ok()?;
        shares.insert(holder, Arc::new(share));
    }
    Some(Split {
        sharing,
        shares,
        secrets,
    })
}

/// Returns the initial split of a key, for plans that use it as a threshold key.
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

/// Returns the `bakers` setting of every node.
pub fn authorized_keys() -> Vec<PublicKey> {
    Vec::from_iter(baker_key().map(|baker| baker.public().clone()))
}

/// Builds a request, which is authenticated if `client` is given.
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
    let magic_byte = [0x03];
    let branch = [0xb5; 32];
    let tag = [9];
    let consensus_key = key.to_bytes();
    let delegate = [0; 21];
    let destination = [0; 21];
    [
        magic_byte.as_slice(),
        &branch,
        &tag,
        &consensus_key,
        &delegate,
        &destination,
    ]
    .concat()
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
        std::assert_matches!(decoded, Ok(SignableMessage::Operation(_)));
    }
}
