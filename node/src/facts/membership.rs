//! The node list, signed with this node's identity key so that a baker host can follow it: `GET
//! /membership`.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_store::identity::{NodeKey, fingerprint_of};
use ring::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, Ed25519KeyPair, UnparsedPublicKey};
use rules::member::Fingerprint;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Observer, RosterNode};
use crate::input::parse_untrusted_json;

/// Separates these signatures from the key's TLS 1.3 signatures, whose input starts with 64 spaces.
const DOMAIN: &[u8] = b"quorate membership 1\0";

/// How long a request may wait for a change. Baker hosts give up after ten seconds.
const WAIT_MAX: Duration = Duration::from_secs(9);

/// Waiting requests must leave most of the monitoring port's 32 connections for health checks.
static WAITERS: Semaphore = Semaphore::const_new(8);

/// The voting members of a cluster, as one node sees them.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Membership {
    /// The ID of the cluster, in hexadecimal.
    pub cluster_id: String,
    pub nodes: Vec<RosterNode>,
}

/// A [`Membership`] that is signed together with the caller's nonce, so that it can't be replayed.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SignedMembership {
    /// The exact JSON text that was signed.
    membership: String,
    /// The node's `SubjectPublicKeyInfo`, in hexadecimal.
    public_key: String,
    signature: String,
}

impl SignedMembership {
    fn new(membership: &Membership, nonce: &[u8; 32], key: &NodeKey) -> Option<Self> {
        let membership = serde_json::to_string(membership).ok()?;
        let signature = Ed25519KeyPair::from_pkcs8(key.pkcs8())
            .ok()?
            .sign(&message(nonce, &membership));
        Some(Self {
            membership,
            public_key: hex::encode(key.spki()),
            signature: hex::encode(signature),
        })
    }

    /// Returns the signer and what it signed, if the signature is valid. The caller decides whether
    /// to trust the signer.
    pub fn verify(&self, nonce: &[u8; 32]) -> Option<(Fingerprint, Membership)> {
        let spki = hex::decode(&self.public_key).ok()?;
        let raw_key = spki.last_chunk::<ED25519_PUBLIC_KEY_LEN>()?;
        let signature = hex::decode(&self.signature).ok()?;
        UnparsedPublicKey::new(&ED25519, raw_key)
            .verify(&message(nonce, &self.membership), &signature)
            .ok()?;

        let membership = parse_untrusted_json(self.membership.as_bytes()).ok()?;
        Some((fingerprint_of(&spki), membership))
    }
}

impl Observer {
    /// Waits a few seconds for the voters to differ from `known`, and returns whether they do.
    pub(crate) async fn voters_change_from(&self, known: &BTreeSet<Fingerprint>) -> bool {
        let permit = WAITERS.try_acquire();
        let wait = if permit.is_ok() {
            WAIT_MAX
        } else {
            Duration::ZERO
        };

        let mut view = self.cluster.view();
        let changed = view.wait_for(|view| {
            let voters = view.voters.iter().filter_map(|id| view.members.get(id));
            BTreeSet::from_iter(voters.map(|voter| voter.fingerprint)) != *known
        });
        matches!(timeout(wait, changed).await, Ok(Ok(_)))
    }

    /// Returns `None` while this node isn't in a cluster.
    pub(crate) fn signed_membership(&self, nonce: &[u8; 32]) -> Option<SignedMembership> {
        let roster = self.roster();
        let membership = Membership {
            cluster_id: roster.cluster_id?,
            nodes: roster.nodes,
        };
        SignedMembership::new(&membership, nonce, self.cluster.data_dir().identity().key())
    }
}

fn message(nonce: &[u8; 32], membership: &str) -> Vec<u8> {
    [DOMAIN, nonce, membership.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_covers_the_nonce_the_list_and_the_signer() {
        let key = NodeKey::from_seed(&[1; 32]).unwrap();
        let membership = Membership {
            cluster_id: "aa".to_owned(),
            nodes: Vec::new(),
        };
        let signed = SignedMembership::new(&membership, &[7; 32], &key).unwrap();
        assert_eq!(signed.verify(&[7; 32]).unwrap().0, key.fingerprint());
        assert!(signed.verify(&[8; 32]).is_none());

        let edited = SignedMembership {
            membership: signed.membership.replace("aa", "bb"),
            ..signed.clone()
        };
        assert!(edited.verify(&[7; 32]).is_none());

        let public_key = hex::encode(NodeKey::from_seed(&[2; 32]).unwrap().spki());
        let impostor = SignedMembership {
            public_key,
            ..signed
        };
        assert!(impostor.verify(&[7; 32]).is_none());
    }
}
