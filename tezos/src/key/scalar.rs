//! Numbers modulo the order of BLS12-381. Their arithmetic takes constant time.

use crypto_bigint::modular::ConstMontyForm;
use crypto_bigint::{U256, const_monty_params};
use zeroize::{DefaultIsZeroes, Zeroizing};

const_monty_params!(
    Order,
    U256,
    "73eda753299d7d483339d80809a1d80553bda402fffe5bfeffffffff00000001",
    "The order of BLS12-381"
);

/// The number of bits of a scalar.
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

    /// Returns 1, x, x² and so on: the weights of the coefficients in the value of a polynomial at `x`.
    pub(super) fn powers(x: u64) -> impl Iterator<Item = Self> {
        let x = Self::new(x);
        std::iter::successors(Some(Self::ONE), move |last| Some(last.mul(x)))
    }

    /// Returns the weight of the value at `x` in the value at zero, for a polynomial that is known at `all`
    /// these places (Lagrange).
    pub(super) fn lagrange_weight(x: u64, all: impl Iterator<Item = u64>) -> Option<Self> {
        let (mut above, mut below) = (Self::ONE, Self::ONE);
        for other in all.filter(|other| *other != x).map(Self::new) {
            above = above.mul(other);
            below = below.mul(Self(other.0.sub(&Self::new(x).0)));
        }
        Option::from(below.0.invert()).map(|inverse| above.mul(Self(inverse)))
    }
}
