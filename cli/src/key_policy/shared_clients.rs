//! Compares authorized keys among the keys of one baker.
//!
//! Octez authenticates every request with the first authorized key in its wallet, so all keys of a baker
//! must accept that one. Different bakers can have different hosts, and are never compared.

use rules::state::Policy;
use tezos::{PublicKey, PublicKeyHash};

/// Returns each of one baker's `keys` that doesn't accept all of its `clients`, together with each
/// client that it lacks. A key may accept more, as it does for a redundant baker.
pub(crate) fn unaccepted<'c>(
    clients: &[&'c PublicKey],
    keys: &[(PublicKeyHash, &Policy)],
) -> Vec<(PublicKeyHash, &'c PublicKey)> {
    let mut missing = Vec::new();
    for (key, policy) in keys {
        let lacking = clients
            .iter()
            .filter(|client| !policy.authorized_keys.contains(client));
        missing.extend(lacking.map(|client| (*key, *client)));
    }
    missing
}
