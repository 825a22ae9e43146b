//! Levels and rounds, which locate a consensus message in the chain's history.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ParseError;
use crate::user_input::strip_digit_separators;

/// Tezos encodes levels and rounds as signed 32-bit integers.
const VALUE_MAX: u32 = i32::MAX.unsigned_abs();

/// Defines a newtype for integers from 0 to `i32::MAX`. Parse errors refer to it as `$label`.
macro_rules! non_negative_i32 {
    ($(#[$meta:meta])* $type:ident, $label:literal) => {
        $(#[$meta])*
        #[derive(
            Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize,
        )]
        #[serde(try_from = "u32", into = "u32")]
        pub struct $type(u32);

        impl $type {
            /// The lowest value.
            pub const ZERO: Self = Self(0);

            /// The highest value, 2,147,483,647.
            pub const MAX: Self = Self(VALUE_MAX);

            /// Wraps `value`, or returns `None` if it exceeds [`Self::MAX`].
            #[must_use]
            pub const fn new(value: u32) -> Option<Self> {
                if value <= VALUE_MAX { Some(Self(value)) } else { None }
            }

            /// Returns the value as a plain integer.
            pub const fn get(self) -> u32 {
                self.0
            }

            /// Returns the next higher value, or `None` at [`Self::MAX`].
            pub const fn next(self) -> Option<Self> {
                match self.0.checked_add(1) {
                    Some(value) => Self::new(value),
                    None => None,
                }
            }
        }

        impl TryFrom<u32> for $type {
            type Error = ParseError;

            fn try_from(value: u32) -> Result<Self, Self::Error> {
                Self::new(value).ok_or(ParseError::Range {
                    what: $label,
                    value,
                    most: VALUE_MAX,
                })
            }
        }

        impl From<$type> for u32 {
            fn from(value: $type) -> Self {
                value.0
            }
        }

        impl FromStr for $type {
            type Err = ParseError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                strip_digit_separators(text)
                    .parse::<u32>()
                    .map_err(|_not_decimal| ParseError::Form {
                        what: $label,
                        problem: "is not a number",
                    })?
                    .try_into()
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

non_negative_i32! {
    /// A block height.
    Level, "level"
}

non_negative_i32! {
    /// An attempt to agree on the block at a level, counted from 0.
    Round, "round"
}

/// The position of a consensus message, ordered by level and then by round.
///
/// A key must sign at most one message per chain, kind and position.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LevelRound {
    /// The height of the block that the message proposes or votes for.
    pub level: Level,
    /// The consensus round within that level.
    pub round: Round,
}

impl LevelRound {
    /// Returns the position of `round` within `level`.
    pub const fn new(level: Level, round: Round) -> Self {
        Self { level, round }
    }
}

impl fmt::Display for LevelRound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "level {} round {}", self.level, self.round)
    }
}
