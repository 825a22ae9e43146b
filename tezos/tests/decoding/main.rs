//! Tests of the `tezos` crate. They are one program, because linking BLS takes long.

#![expect(
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "a test that overflows or meets another case fails, which is what it is for"
)]

#[cfg(test)]
mod cases;
#[cfg(test)]
mod generators;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod layouts;
#[cfg(test)]
mod messages;
#[cfg(test)]
mod operations;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod seeds;
#[cfg(test)]
mod serialization;
#[cfg(test)]
mod sharing;
#[cfg(test)]
mod signatures;
