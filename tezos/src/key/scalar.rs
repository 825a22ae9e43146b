//! Constant-time arithmetic in the scalar field of BLS12-381, for Shamir's secret sharing.

use crypto_bigint::modular::ConstMontyForm;
use crypto_bigint::{U256, const_monty_params};
use zeroize::{DefaultIsZeroes, Zeroizing};

const_monty_params!(
    Order,
    U256,
    "73eda753299d7d483339d80809a1d80553bda402fffe5bfeffffffff00000001",
    "The order of BLS12-381"
);

/// The bit length of the group order.
pub(super) const BITS: usize = 255;

/// A number modulo the order of BLS12-381. The default is zero.
#[derive(Clone, Copy, Default)]
pub(super) struct Scalar(ConstMontyForm<Order, { U256::LIMBS }>);

impl DefaultIsZeroes for Scalar {}

impl Scalar {
    const ONE: Self = Self(ConstMontyForm::ONE);

    const fn new(number: u64) -> Self {
        Self(ConstMontyForm::new(&U256::from_u64(number)))
    }

    /// Reads a little-endian number.
    pub(super) fn from_bytes(bytes: &[u8; 32]) -> Zeroizing<Self> {
        let number = Zeroizing::new(U256::from_le_slice(bytes));
        Zeroizing::new(Self(ConstMontyForm::new(&number)))
    }

    /// Returns the little-endian bytes.
    pub(super) fn to_bytes(self) -> [u8; 32] {
        self.0.retrieve().to_le_bytes().into()
    }

    pub(super) const fn add(self, other: Self) -> Self {
        Self(self.0.add(&other.0))
    }

    pub(super) const fn mul(self, other: Self) -> Self {
        Self(self.0.mul(&other.0))
    }

    /// Returns 1, x, x² and so on, for evaluating a polynomial at `x`.
    pub(super) fn powers(x: u64) -> impl Iterator<Item = Self> {
        let x = Self::new(x);
        std::iter::successors(Some(Self::ONE), move |last| Some(last.mul(x)))
    }

    /// Returns the Lagrange coefficient of `x`: the weight of f(x) when f(0) is interpolated from
    /// the values of f at `points`.
    pub(super) fn lagrange_weight(x: u64, points: impl Iterator<Item = u64>) -> Option<Self> {
        let mut numerator = Self::ONE;
        let mut denominator = Self::ONE;
        for other in points.filter(|point| *point != x).map(Self::new) {
            numerator = numerator.mul(other);
            denominator = denominator.mul(Self(other.0.sub(&Self::new(x).0)));
        }

        let inverse = Option::from(denominator.0.invert())?;
        Some(numerator.mul(Self(inverse)))
    }
}
