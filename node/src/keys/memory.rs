//! Signs with a secret key in this process's memory, from a key file or a sealed file.
//!
//! All curves sign deterministically here: Ed25519 and BLS by definition, and ECDSA through RFC
//! 6979 with a low s. We therefore check a consensus signature by signing with two copies of the
//! key and comparing the results. That is faster than verification, and also catches a fault in the
//! nonce, which would produce a second *valid* signature.
//!
//! **Invariant:** apart from a fixed self-test, a key signs only the message in a grant or a
//! permit.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join};
use raft_store::replica::{Grant, Permit, Released, Signed};
use raft_store::runtime;
use tezos::{Curve, EncryptedSecretKey, PublicKey, RandomnessError, SecretKey};

use super::mlock::lock_memory;
use super::password::Password;
use super::{SignError, Signer};

/// Signed when a key is opened. It is not a Tezos message, and its signature is discarded.
const SELF_TEST_MESSAGE: &[u8] = b"Quorate key self-test";

/// Two copies of a decrypted secret key. Their memory is locked, and cleared on drop.
pub(crate) struct MemorySigner {
    secret: Arc<SecretKey>,
    copy: Arc<SecretKey>,
}

impl MemorySigner {
    /// Copies the key and tests both copies, which blocks for a few milliseconds.
    pub(crate) fn new(secret: SecretKey) -> Result<Self, SignError> {
        let failed = || SignError::new("the key failed its self-test; check this machine's memory");
        let copy = secret.duplicate().map_err(|_invalid| failed())?;
        // A `SecretKey` boxes its secret, so moving it into an `Arc` leaves it in the locked pages.
        lock_memory(&secret);
        lock_memory(&copy);

        // Two copies of an already corrupted key would agree with each other, so also verify
        // against the public key, which `sign` doesn't do.
        let signature = secret.sign(SELF_TEST_MESSAGE);
        if signature != copy.sign(SELF_TEST_MESSAGE)
            || secret
                .public_key()
                .verify(SELF_TEST_MESSAGE, &signature)
                .is_err()
        {
            return Err(failed());
        }

        Ok(Self {
            secret: Arc::new(secret),
            copy: Arc::new(copy),
        })
    }

    /// Encrypts the key, as for a key file.
    pub(super) fn encrypt(
        &self,
        password: &Password,
    ) -> Result<EncryptedSecretKey, RandomnessError> {
        self.secret.encrypt(password.as_bytes())
    }

    /// Simulates memory corruption after the self-test.
    #[cfg(test)]
    pub(crate) fn with_copy(self, copy: SecretKey) -> Self {
        Self {
            copy: Arc::new(copy),
            ..self
        }
    }
}

impl Signer for MemorySigner {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        let public_key = self.public_key().clone();

        // Disabling a key waits until its grants are dropped. A signing thread keeps running if the
        // request is canceled, so each one holds the grant until it has finished with the key.
        let grant = Arc::new(grant);
        let [first, second] = [&self.secret, &self.copy].map(|secret| {
            let secret = Arc::clone(secret);
            let message = grant.message().to_vec();
            let grant = Arc::clone(&grant);
            compute(public_key.curve(), move || {
                let signature = secret.sign(&message);
                drop(grant);
                signature
            })
        });

        async move {
            let signatures = join(first, second).await;
            let grant = Arc::into_inner(grant)
                .ok_or_else(|| SignError::new("a signing thread is still running"))?;
            grant
                .into_cross_checked(&public_key, signatures.into())
                .map_err(|_mismatch| SignError::wrong_signature())
        }
        .boxed()
    }

    fn sign_with_permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        let secret = Arc::clone(&self.secret);
        compute(self.public_key().curve(), move || {
            let signature = if permit.is_bls_proof() {
                secret
                    .prove_possession(permit.message())
                    .ok_or_else(SignError::no_proof_of_possession)?
            } else {
                secret.sign(permit.message())
            };

            permit
                .into_released(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        })
        .boxed()
    }

    fn public_key(&self) -> &PublicKey {
        self.secret.public_key()
    }
}

/// Runs `sign` on another thread, so that it can't delay heartbeats. Ed25519 is the exception,
/// because it takes less time than a thread switch.
async fn compute<T: Send + 'static>(curve: Curve, sign: impl FnOnce() -> T + Send + 'static) -> T {
    match curve {
        Curve::Ed25519 => sign(),
        Curve::Secp256k1 | Curve::P256 | Curve::Bls12_381 => runtime::compute(sign).await,
    }
}
