//! The keystore for a key in a simulated key file or HSM.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::keys::{Keystore, KeystoreProblems, SignError, Signer};
use raft_store::replica::{Grant, Permit, Released, Signed};
use tezos::{PublicKey, PublicKeyHash};

use crate::sim::fault_point::SimProcess;
use crate::sim::keys::KeyPair;
use crate::sim::signer::{Signers, StoredKey};

/// One process's handle to one of its machine's keys.
#[derive(Clone, Debug)]
pub(super) struct Token {
    signers: Arc<Signers>,
    process: Arc<SimProcess>,
    pair: Arc<KeyPair>,
}

impl Token {
    pub(super) fn keystore(
        signers: &Arc<Signers>,
        process: &Arc<SimProcess>,
        pair: Arc<KeyPair>,
    ) -> Arc<dyn Keystore> {
        Arc::new(Self {
            signers: Arc::clone(signers),
            process: Arc::clone(process),
            pair,
        })
    }

    /// Returns where the key is right now. A request keeps using this even if the key moves.
    fn stored_key(&self) -> StoredKey {
        StoredKey {
            pair: Arc::clone(&self.pair),
            in_hsm: self.signers.has_in_hsm(&self.pair.public().hash()),
        }
    }
}

impl Keystore for Token {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        if self.public_key().hash() != *key {
            return Err(KeystoreProblems::default());
        }
        Ok(Arc::new(self.clone()))
    }

    fn is_deterministic(&self) -> bool {
        !self.pair.signs_randomly_in_hsm() || !self.signers.has_in_hsm(&self.pair.public().hash())
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        vec![self.public_key().clone()]
    }

    fn name(&self) -> String {
        "a simulated token".to_owned()
    }
}

impl Signer for Token {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        let signers = Arc::clone(&self.signers);
        let process = Arc::clone(&self.process);
        let key = self.stored_key();

        async move {
            let signing = signers.sign(&process, &key, grant.message());
            let signature = match &signers.module {
                Some(module) => module.call(signing).await?,
                None => signing.await?,
            };
            grant
                .into_signed(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        }
        .boxed()
    }

    fn sign_with_permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        let signers = Arc::clone(&self.signers);
        let process = Arc::clone(&self.process);
        let key = self.stored_key();

        async move {
            if permit.is_bls_proof() {
                return Err(SignError::new("proofs of possession are not simulated"));
            }
            let signature = signers.sign(&process, &key, permit.message()).await?;
            permit
                .into_released(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        }
        .boxed()
    }

    fn public_key(&self) -> &PublicKey {
        self.pair.public()
    }
}
