//! A mock keystore that can hang or fail on demand. It signs either deterministically or, like most
//! HSMs, with a random nonce.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;
use p256::ecdsa::SigningKey;
use p256::elliptic_curve::ops::Reduce as _;
use p256::elliptic_curve::point::AffineCoordinates as _;
use p256::{FieldBytes, NonZeroScalar, ProjectivePoint, Scalar};
use parking_lot::Mutex;
use raft_store::replica::{Grant, Permit, Released, Signed};
use tezos::{Curve, Digest, PublicKey, PublicKeyHash, SecretKey, Signature};
use tokio::sync::Semaphore;

use crate::keys::{Keystore, KeystoreProblems, SignError, Signer};

/// A keystore with one key. Clones share their state.
#[derive(Clone)]
pub(crate) struct TestSigner(Arc<Inner>);

struct Inner {
    secret: Secret,
    public_key: PublicKey,
    signed: AtomicUsize,
    failure: Mutex<Option<SignError>>,
    /// Signing needs a permit, so taking them all makes the signer hang.
    gate: Semaphore,
}

enum Secret {
    Deterministic(SecretKey),
    Random(SigningKey),
}

/// More permits than any test needs.
const GATE_PERMITS: usize = 1 << 20;

impl TestSigner {
    /// Creates a deterministic signer with a new key.
    pub(crate) fn deterministic(curve: Curve) -> Self {
        let secret = SecretKey::generate(curve).unwrap();
        let public_key = secret.public_key().clone();
        Self::new(Secret::Deterministic(secret), public_key)
    }

    /// Creates a signer with a new P-256 key that uses a random k for each signature.
    pub(crate) fn random() -> Self {
        let secret = SigningKey::from_slice(&random()).unwrap();
        let point = secret.verifying_key().to_sec1_point(true);
        let public_key = PublicKey::from_raw(Curve::P256, point.as_bytes()).unwrap();
        Self::new(Secret::Random(secret), public_key)
    }

    fn new(secret: Secret, public_key: PublicKey) -> Self {
        Self(Arc::new(Inner {
            secret,
            public_key,
            signed: AtomicUsize::new(0),
            failure: Mutex::default(),
            gate: Semaphore::new(GATE_PERMITS),
        }))
    }

    /// Returns a clone to add to a keyring.
    pub(crate) fn shared(&self) -> Arc<dyn Keystore> {
        Arc::new(self.clone())
    }

    pub(crate) fn key(&self) -> PublicKey {
        self.0.public_key.clone()
    }

    /// Returns how many signatures have been computed, including those lost to a failure.
    pub(crate) fn signed(&self) -> usize {
        self.0.signed.load(Ordering::SeqCst)
    }

    /// Blocks all signing until [`Self::resume`], like a disconnected HSM.
    pub(crate) async fn hang(&self) {
        self.0
            .gate
            .acquire_many(u32::try_from(GATE_PERMITS).unwrap())
            .await
            .unwrap()
            .forget();
    }

    pub(crate) fn resume(&self) {
        self.0.gate.add_permits(GATE_PERMITS);
    }

    /// Sets whether the signer returns an error after computing each signature.
    pub(crate) fn set_failing(&self, fails: bool) {
        self.fail_with(fails.then(|| SignError::new("the session is lost")));
    }

    /// Like [`Self::set_failing`], but with the transient error of an HSM that is restarting.
    pub(crate) fn set_restarting(&self, restarting: bool) {
        let message = "the token is gone".to_owned();
        self.fail_with(restarting.then_some(SignError {
            message,
            restarting,
        }));
    }

    fn fail_with(&self, failure: Option<SignError>) {
        *self.0.failure.lock() = failure;
    }
}

impl Inner {
    async fn sign(&self, message: &[u8]) -> Result<Signature, SignError> {
        let _permit = self.gate.acquire().await.unwrap();
        self.signed.fetch_add(1, Ordering::SeqCst);
        let signature = match &self.secret {
            Secret::Deterministic(secret) => secret.sign(message),
            Secret::Random(secret) => sign_with_random_k(secret, message),
        };

        match self.failure.lock().clone() {
            Some(error) => Err(error),
            None => Ok(signature),
        }
    }
}

impl Keystore for TestSigner {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        if self.public_key().hash() != *key {
            return Err(KeystoreProblems::default());
        }
        Ok(Arc::new(self.clone()))
    }

    fn is_deterministic(&self) -> bool {
        matches!(self.0.secret, Secret::Deterministic(_))
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        vec![self.public_key().clone()]
    }

    fn name(&self) -> String {
        "a test signer".to_owned()
    }
}

impl Signer for TestSigner {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            let signature = inner.sign(grant.message()).await?;
            grant
                .into_signed(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        })
    }

    fn sign_with_permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            let signature = match &inner.secret {
                Secret::Deterministic(secret) if permit.is_bls_proof() => {
                    secret.prove_possession(permit.message()).unwrap()
                }
                Secret::Deterministic(_) | Secret::Random(_) => {
                    inner.sign(permit.message()).await?
                }
            };
            permit
                .into_released(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        })
    }

    fn public_key(&self) -> &PublicKey {
        &self.0.public_key
    }
}

/// Implements textbook ECDSA, with a random nonce k.
#[expect(
    clippy::arithmetic_side_effects,
    reason = "arithmetic in a field does not overflow"
)]
fn sign_with_random_k(secret: &SigningKey, message: &[u8]) -> Signature {
    let z = Scalar::reduce(&FieldBytes::from(*Digest::of(message).as_bytes()));
    let k = *p256::SecretKey::from_slice(&random())
        .unwrap()
        .to_nonzero_scalar();
    let r = Scalar::reduce(&(ProjectivePoint::GENERATOR * k).to_affine().x());
    let d: &NonZeroScalar = secret.as_nonzero_scalar();
    let s = k.invert().unwrap() * (z + r * d.as_ref());
    let signature = p256::ecdsa::Signature::from_scalars(r, s).unwrap();
    Signature::from_raw(Curve::P256, &signature.to_bytes()).unwrap()
}

fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).unwrap();
    bytes
}
