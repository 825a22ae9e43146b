//! Levels and rounds.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ParseError;
use crate::typed::strip_digit_separators;

/// The maximum: Tezos stores both as signed 32-bit numbers.
const VALUE_MAX: u32 = i32::MAX.unsigned_abs();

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

            /// Returns this number, if it is at most 2,147,483,647.
            #[must_use]
            pub const fn new(value: u32) -> Option<Self> {
                if value <= VALUE_MAX { Some(Self(value)) } else { None }
            }

            /// Returns the number.
            pub const fn get(self) -> u32 {
                self.0
            }

            /// Returns the next number, if there is one.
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
    /// The level of a block, 0 to 2,147,483,647.
    Level, "level"
}

non_negative_i32! {
    /// The round at a level, 0 to 2,147,483,647.
    Round, "round"
}

/// The level and round of a consensus message. For each key, chain and kind, at most one message is
/// signed at a level and round.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LevelRound {
    /// The level.
    pub level: Level,
    /// The round.
    pub round: Round,
}

impl LevelRound {
    /// Creates a pair.
    pub const fn new(level: Level, round: Round) -> Self {
        Self { level, round }
    }
}

impl fmt::Display for LevelRound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "level {} round {}", self.level, self.round)
    }
}
