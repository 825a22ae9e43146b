//! Threshold signatures for tz4 keys, based on Shamir's secret sharing.
//!
//! The full key is f(0) for a random polynomial f, and the node with ID `i` holds the share f(i). A
//! share is an ordinary BLS secret key, whose signatures are called *partial signatures*. Because
//! BLS is linear, interpolating enough of them yields the full key's signature without ever
//! reconstructing the key.

use std::collections::{BTreeMap, BTreeSet};

use blst::{MultiPoint as _, min_pk};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::scalar::{BITS, Scalar};
use super::{PublicKey, REJECT_INFINITY, RandomnessError, SecretKey};
use crate::{Curve, Digest, Signature};

/// The maximum number of share holders, which bounds the work that a corrupt file can cause.
const HOLDERS_MAX: usize = 16;

/// The public parameters of one split of a key, used to verify and combine partial signatures.
///
/// A key can be divided many times. Each resulting set of shares is a *split*, and supersedes the
/// earlier ones.
///
/// **Invariant:** no holder has ID 0, because that share would be the full key. The threshold is at
/// least 2 and a majority of the holders.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Sharing {
    public_key: PublicKey,
    /// The public keys of the polynomial's coefficients, apart from the constant term.
    other_coefficients: Vec<PublicKey>,
    holders: BTreeSet<u64>,
    id: Digest,
}

/// A sequence number that tells which of a key's splits is the latest. It's signed with the full
/// key, so no single node can forge it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SplitNumber {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// The [id](Sharing::id) of the split.
    pub id: Digest,
    signature: Signature,
}

impl SplitNumber {
    /// Certifies with the full key that the split `id` has the given number.
    pub fn new(key: &SecretKey, id: Digest, number: u64) -> Self {
        Self {
            number,
            id,
            signature: key.sign(Self::signed_text(number, id).as_bytes()),
        }
    }

    /// Returns whether `key` certified this number.
    pub fn is_certified_by(&self, key: &PublicKey) -> bool {
        key.verify(
            Self::signed_text(self.number, self.id).as_bytes(),
            &self.signature,
        )
        .is_ok()
    }

    /// Stored signatures cover this exact text, so it must not change. They are useless on chain,
    /// because `Q` isn't the magic byte of any Tezos message.
    fn signed_text(number: u64, id: Digest) -> String {
        format!("Quorate: split {number} is {id}.")
    }
}

/// The reason that a key can't be split as requested.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum SharingError {
    /// The key isn't a BLS key, so partial signatures couldn't be combined.
    #[error("only a tz4 key can be split")]
    Curve,
    /// A holder has ID 0, or there are too many holders.
    #[error("a key can be split among at most {HOLDERS_MAX} nodes, and node IDs start at 1")]
    Holders,
    /// The threshold is unreachable, or would let a single node or two disjoint groups sign.
    #[error("the threshold must be a majority of the nodes, and at least 2")]
    Threshold,
    /// The random coefficients couldn't be generated.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
}

impl Sharing {
    /// Creates a sharing from the public keys of the polynomial's coefficients, starting with the
    /// full key. The number of coefficients is the threshold.
    ///
    /// # Errors
    /// Returns an error if a key isn't a tz4 key, or if the threshold or holders are invalid.
    pub fn new(coefficients: &[PublicKey], holders: BTreeSet<u64>) -> Result<Self, SharingError> {
        let count = holders.len();
        if holders.contains(&0) || count > HOLDERS_MAX {
            return Err(SharingError::Holders);
        }
        if coefficients
            .iter()
            .any(|key| key.curve() != Curve::Bls12_381)
        {
            return Err(SharingError::Curve);
        }

        let threshold = coefficients.len();
        let is_majority = threshold.saturating_mul(2) > count;
        if !is_majority || !(2..=count).contains(&threshold) {
            return Err(SharingError::Threshold);
        }
        let (public_key, other_coefficients) =
            coefficients.split_first().ok_or(SharingError::Threshold)?;

        // Stored split numbers sign the resulting ID, so this encoding must not change.
        let mut bytes = format!("quorate sharing 1: {threshold} of {count}").into_bytes();
        bytes.extend(coefficients.iter().flat_map(PublicKey::as_raw));
        bytes.extend(holders.iter().flat_map(|holder| holder.to_be_bytes()));

        Ok(Self {
            public_key: public_key.clone(),
            other_coefficients: other_coefficients.to_vec(),
            holders,
            id: Digest::of(&bytes),
        })
    }

    /// Splits `key` so that any `threshold` of the holders can sign, and returns each holder's
    /// share. Shares from different splits can't be combined.
    ///
    /// # Errors
    /// Returns the errors of [`Self::new`], or an error if the random number generator fails.
    pub fn split(
        key: &SecretKey,
        threshold: usize,
        holders: &BTreeSet<u64>,
    ) -> Result<(Self, BTreeMap<u64, SecretKey>), SharingError> {
        if threshold > holders.len() {
            return Err(SharingError::Threshold);
        }

        let random_coefficients = (1..threshold)
            .map(|_| SecretKey::generate(Curve::Bls12_381))
            .collect::<Result<Vec<_>, _>>()?;
        Self::split_with(key, &random_coefficients, holders)
    }

    /// Like [`Self::split`], but the caller supplies the polynomial's remaining coefficients, which
    /// must be random and secret.
    ///
    /// # Errors
    /// Returns the errors of [`Self::new`].
    pub fn split_with(
        key: &SecretKey,
        random_coefficients: &[SecretKey],
        holders: &BTreeSet<u64>,
    ) -> Result<(Self, BTreeMap<u64, SecretKey>), SharingError> {
        let polynomial: Vec<&SecretKey> = std::iter::once(key).chain(random_coefficients).collect();
        let public_keys: Vec<_> = polynomial
            .iter()
            .map(|coefficient| coefficient.public_key().clone())
            .collect();
        let sharing = Self::new(&public_keys, holders.clone())?;

        let mut shares = BTreeMap::new();
        for holder in holders {
            let mut value = Zeroizing::new(Scalar::default());
            for (coefficient, power) in polynomial.iter().zip(Scalar::powers(*holder)) {
                *value = value.add(Scalar::from_bytes(&coefficient.to_raw()).mul(power));
            }

            let bytes = Zeroizing::new(value.to_bytes());
            let share = SecretKey::from_raw(Curve::Bls12_381, bytes.as_slice())
                .map_err(|_zero| RandomnessError::Unusable)?;
            shares.insert(*holder, share);
        }

        Ok((sharing, shares))
    }

    /// Returns the public key of the full key.
    pub const fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    /// Returns the public keys of the polynomial's coefficients, starting with the constant term.
    pub fn coefficients(&self) -> impl Iterator<Item = &PublicKey> {
        std::iter::once(&self.public_key).chain(&self.other_coefficients)
    }

    /// Returns how many partial signatures are needed for a full signature.
    pub const fn threshold(&self) -> usize {
        self.other_coefficients.len().saturating_add(1)
    }

    /// Returns the IDs of the nodes that hold a share.
    pub const fn holders(&self) -> &BTreeSet<u64> {
        &self.holders
    }

    /// Returns the hash of the coefficients and holders, which identifies this split.
    pub const fn id(&self) -> Digest {
        self.id
    }

    /// Returns the public key that verifies a holder's partial signatures, or `None` if the node
    /// holds no share.
    pub fn public_share(&self, holder: u64) -> Option<PublicKey> {
        if !self.holders.contains(&holder) {
            return None;
        }

        // Evaluating the polynomial on the coefficients' public keys gives the public key of
        // f(holder).
        let weights: Vec<u8> = Scalar::powers(holder)
            .take(self.threshold())
            .flat_map(Scalar::to_bytes)
            .collect();
        let points = self
            .coefficients()
            .map(|key| min_pk::PublicKey::from_bytes(key.as_raw()).ok())
            .collect::<Option<Vec<_>>>()?;

        let sum = points.mult(&weights, BITS).to_public_key();
        PublicKey::from_raw(Curve::Bls12_381, &sum.compress()).ok()
    }

    /// Combines a threshold of partial signatures, taking the holders with the lowest IDs.
    ///
    /// The caller must verify the result, which is the full key's signature only if all of those
    /// partial signatures are valid. Returns `None` if there are too few, or if one isn't a valid
    /// group element.
    pub fn combine(&self, partials: &BTreeMap<u64, Signature>) -> Option<Signature> {
        let selected: Vec<_> = partials
            .iter()
            .filter(|(node, _)| self.holders.contains(node))
            .take(self.threshold())
            .collect();
        if selected.len() < self.threshold() {
            return None;
        }

        let mut points = Vec::new();
        let mut weights = Vec::new();
        for &(holder, partial) in &selected {
            let signers = selected.iter().map(|&(signer, _)| *signer);
            weights.extend(Scalar::lagrange_weight(*holder, signers)?.to_bytes());
            points.push(min_pk::Signature::sig_validate(partial.as_raw(), REJECT_INFINITY).ok()?);
        }

        let sum = points.mult(&weights, BITS).to_signature();
        Some(Signature::new(Curve::Bls12_381, sum.compress()))
    }
}
