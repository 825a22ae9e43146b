//! Serde support for values that are text in human-readable formats (JSON, TOML) and bytes in
//! binary formats.
//!
//! Deserialization validates the value either way, so stored data and peers can't produce an
//! invalid one.

use std::fmt::Display;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer, Serializer};
use serde_bytes::ByteBuf;

use crate::ParseError;

/// A value with a text form (`Display`, `FromStr`) and a binary form.
pub(crate) trait TextAndBinary: Display + FromStr<Err = ParseError> + Sized {
    /// What error messages call this type.
    const NAME: &'static str;

    fn to_binary(&self) -> Vec<u8>;

    /// Parses and validates the output of [`Self::to_binary`].
    fn from_binary(bytes: &[u8]) -> Result<Self, ParseError>;
}

pub(crate) fn serialize<T: TextAndBinary, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        serializer.collect_str(value)
    } else {
        serializer.serialize_bytes(&value.to_binary())
    }
}

pub(crate) fn deserialize<'de, T: TextAndBinary, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let value = if deserializer.is_human_readable() {
        String::deserialize(deserializer)?.parse()
    } else {
        T::from_binary(&ByteBuf::deserialize(deserializer)?)
    };
    value.map_err(D::Error::custom)
}

/// Implements both serde traits for a [`TextAndBinary`] type.
macro_rules! impl_serde {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $crate::encoding::serialize(self, serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $crate::encoding::deserialize(deserializer)
            }
        }
    };
}

pub(crate) use impl_serde;

/// Implements the text and binary encodings of a type that exists for every curve. The type must
/// have `curve`, `as_raw` and `from_raw` methods.
///
/// The text is Base58Check with the prefix `$prefix(curve)`, preceded by `$scheme` if one is given.
/// The binary encoding is the curve's code followed by the raw bytes. `$label` and
/// `$known_prefixes` appear in parse errors.
macro_rules! impl_curve_encodings {
    (
        $type:ident, $label:literal, $prefix:path, $known_prefixes:literal
        $(, scheme = $scheme:literal)?
    ) => {
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let text = $crate::base58::encode($prefix(self.curve()), self.as_raw());
                f.pad(&[$($scheme,)? text.as_str()].concat())
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::ParseError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $(let text = text.trim_prefix($scheme);)?
                let decoded = $crate::base58::decode($label, text)?;

                for curve in $crate::Curve::ALL {
                    if let Some(raw) = decoded.strip_prefix($prefix(*curve)) {
                        return Self::from_raw(*curve, raw);
                    }
                }

                Err($crate::ParseError::Form {
                    what: $label,
                    problem: concat!("does not start with ", $known_prefixes),
                })
            }
        }

        impl $crate::encoding::TextAndBinary for $type {
            const NAME: &'static str = $label;

            fn to_binary(&self) -> Vec<u8> {
                [&[self.curve().code()], self.as_raw()].concat()
            }

            fn from_binary(bytes: &[u8]) -> Result<Self, $crate::ParseError> {
                let Some((&tag, raw)) = bytes.split_first() else {
                    return Err($crate::ParseError::malformed($label, "is empty"));
                };

                let curve = $crate::Curve::from_code(tag)
                    .map_err(|_unknown| $crate::ParseError::CurveTag { what: $label, tag })?;
                Self::from_raw(curve, raw)
            }
        }

        $crate::encoding::impl_serde!($type);
    };
}

pub(crate) use impl_curve_encodings;

/// Returns `bytes` as an array, if the length is `N`.
pub(crate) fn exact_array<const N: usize>(
    label: &'static str,
    bytes: &[u8],
) -> Result<[u8; N], ParseError> {
    <[u8; N]>::try_from(bytes).map_err(|_wrong_length| ParseError::Length {
        what: label,
        expected: N,
        found: bytes.len(),
    })
}
