//! Splits a tz4 key into shares, and adds up their signatures.
//!
//! The key is the value of a random polynomial at zero, and the share of node `i` is its value at `i` (Shamir).
//! A share is itself a secret key. Its signature of a message is a *part*.

use std::collections::{BTreeMap, BTreeSet};

use blst::{MultiPoint as _, min_pk};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::scalar::{BITS, Scalar};
use super::{PublicKey, RandomnessError, SecretKey};
use crate::{Curve, Digest, Signature};

/// The maximum number of holders, so that a damaged file cannot cause much work.
const HOLDERS_MAX: usize = 16;

/// How a key is split. All of it is public.
///
/// **Invariant:** no holder is 0, whose share would be the key. The threshold is a majority of the holders, and at
/// least 2.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Sharing {
    public_key: PublicKey,
    /// The public keys of the other coefficients of the polynomial.
    other_coefficients: Vec<PublicKey>,
    holders: BTreeSet<u64>,
    id: Digest,
}

/// The place of a split among those of its key. The whole key has signed it, so no node can forge it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SplitNumber {
    /// The first split has 1.
    pub number: u64,
    /// The [id](Sharing::id) of the split.
    pub id: Digest,
    signature: Signature,
}

impl SplitNumber {
    /// Gives a split of this key its number.
    pub fn new(key: &SecretKey, id: Digest, number: u64) -> Self {
        Self {
            number,
            id,
            signature: key.sign(Self::signed_text(number, id).as_bytes()),
        }
    }

    /// Returns whether this key has signed it.
    pub fn is_of(&self, key: &PublicKey) -> bool {
        key.verify(
            Self::signed_text(self.number, self.id).as_bytes(),
            &self.signature,
        )
        .is_ok()
    }

    /// No message of Tezos starts with a `Q`.
    fn signed_text(number: u64, id: Digest) -> String {
        format!("Quorate: split {number} is {id}.")
    }
}

/// Why a key cannot be split in this way.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum SharingError {
    /// Other signatures cannot be added up.
    #[error("only a tz4 key can be split")]
    Curve,
    /// A holder is 0, or there are too many.
    #[error("there may be at most {HOLDERS_MAX} nodes, and their ids start with 1")]
    Holders,
    /// Two groups without a common node could sign, or no group.
    #[error("the threshold must be a majority of the nodes, and at least 2")]
    Threshold,
    /// The system has no usable random numbers.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
}

impl Sharing {
    /// Creates a sharing from the public keys of its coefficients. The first one is the key.
    ///
    /// # Errors
    /// Returns an error if the keys, their number or the holders cannot be right.
    pub fn new(coefficients: &[PublicKey], holders: BTreeSet<u64>) -> Result<Self, SharingError> {
        let (threshold, count) = (coefficients.len(), holders.len());
        if holders.contains(&0) || count > HOLDERS_MAX {
            return Err(SharingError::Holders);
        }
        if coefficients
            .iter()
            .any(|key| key.curve() != Curve::Bls12_381)
        {
            return Err(SharingError::Curve);
        }
        let fits = (2..=count).contains(&threshold) && threshold.saturating_mul(2) > count;
        let first = coefficients.split_first().filter(|_| fits);
        let (public_key, other_coefficients) = first.ok_or(SharingError::Threshold)?;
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

    /// Splits a key, so that any `threshold` of the holders can sign. Returns the share of each holder. Shares of
    /// two calls do not fit together.
    ///
    /// # Errors
    /// Returns the errors of [`Self::new`], or an error if the system has no random numbers.
    pub fn split(
        key: &SecretKey,
        threshold: usize,
        holders: &BTreeSet<u64>,
    ) -> Result<(Self, BTreeMap<u64, SecretKey>), SharingError> {
        if threshold > holders.len() {
            return Err(SharingError::Threshold);
        }
        let random_coefficients = (1..threshold).map(|_| SecretKey::generate(Curve::Bls12_381));
        let random_coefficients: Vec<_> = random_coefficients.collect::<Result<_, _>>()?;
        Self::split_with(key, &random_coefficients, holders)
    }

    /// Splits a key with these further coefficients, which must be random and secret.
    ///
    /// # Errors
    /// Returns the errors of [`Self::new`].
    pub fn split_with(
        key: &SecretKey,
        random_coefficients: &[SecretKey],
        holders: &BTreeSet<u64>,
    ) -> Result<(Self, BTreeMap<u64, SecretKey>), SharingError> {
        let polynomial = || std::iter::once(key).chain(random_coefficients);
        let public: Vec<_> = polynomial().map(|one| one.public_key().clone()).collect();
        let sharing = Self::new(&public, holders.clone())?;
        let mut shares = BTreeMap::new();
        for holder in holders {
            let mut value = Zeroizing::new(Scalar::default());
            for (coefficient, power) in polynomial().zip(Scalar::powers(*holder)) {
                *value = value.add(Scalar::from_bytes(&coefficient.to_raw()).mul(power));
            }
            let bytes = Zeroizing::new(value.to_bytes());
            let share = SecretKey::from_raw(Curve::Bls12_381, bytes.as_slice());
            shares.insert(*holder, share.map_err(|_zero| RandomnessError::Unusable)?);
        }
        Ok((sharing, shares))
    }

    /// Returns the key that is split.
    pub const fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    /// Returns the public keys of all coefficients.
    pub fn coefficients(&self) -> impl Iterator<Item = &PublicKey> {
        std::iter::once(&self.public_key).chain(&self.other_coefficients)
    }

    /// Returns how many parts make a signature.
    pub const fn threshold(&self) -> usize {
        self.other_coefficients.len().saturating_add(1)
    }

    /// Returns the nodes that have a share.
    pub const fn holders(&self) -> &BTreeSet<u64> {
        &self.holders
    }

    /// Returns a hash of the coefficients and the holders.
    pub const fn id(&self) -> Digest {
        self.id
    }

    /// Returns the public key of a holder's share, which verifies its parts.
    pub fn public_share(&self, holder: u64) -> Option<PublicKey> {
        let powers = Scalar::powers(*self.holders.get(&holder)?).take(self.threshold());
        let weights: Vec<u8> = powers.flat_map(Scalar::to_bytes).collect();
        let points = self
            .coefficients()
            .map(|key| min_pk::PublicKey::from_bytes(key.as_raw()));
        let points: Vec<_> = points.collect::<Result<_, _>>().ok()?;
        let sum = points.mult(&weights, BITS).to_public_key();
        PublicKey::from_raw(Curve::Bls12_381, &sum.compress()).ok()
    }

    /// Adds up the parts of the first holders. If all of these are valid, the sum is the signature of the whole key,
    /// so the caller must verify it. Returns `None` if there are too few, or one is no point of the group.
    pub fn combine(&self, parts: &BTreeMap<u64, Signature>) -> Option<Signature> {
        let parts = parts
            .iter()
            .filter(|(node, _)| self.holders.contains(node))
            .take(self.threshold());
        let (mut points, mut weights) = (Vec::new(), Vec::new());
        for (holder, part) in parts.clone() {
            let all = parts.clone().map(|(holder, _)| *holder);
            weights.extend(Scalar::lagrange_weight(*holder, all)?.to_bytes());
            points.push(min_pk::Signature::sig_validate(part.as_raw(), true).ok()?);
        }
        (points.len() == self.threshold()).then(|| {
            let sum = points.mult(&weights, BITS).to_signature();
            Signature::new(Curve::Bls12_381, sum.compress())
        })
    }
}
