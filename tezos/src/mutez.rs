//! Amounts of tez.

use std::fmt;
use std::iter::Sum;

use serde::{Deserialize, Serialize};

const MUTEZ_PER_TEZ: u64 = 1_000_000;

/// An amount in millionths of a tez, which is displayed in tez.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Mutez(pub u64);

impl Mutez {
    /// One tez.
    pub const ONE_TEZ: Self = Self(MUTEZ_PER_TEZ);
}

/// Saturates, so that huge amounts can't wrap around to a small total.
impl Sum for Mutez {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        Self(amounts.map(|amount| amount.0).fold(0, u64::saturating_add))
    }
}

impl fmt::Display for Mutez {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimal = format!("{}.{:06}", self.0 / MUTEZ_PER_TEZ, self.0 % MUTEZ_PER_TEZ);
        let shortest = decimal.trim_end_matches('0').trim_end_matches('.');
        write!(out, "{shortest} tez")
    }
}
