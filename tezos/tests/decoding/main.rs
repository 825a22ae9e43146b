//! The `tezos` crate's tests, combined into one binary because linking the BLS library is slow.

#![expect(
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "an overflow or an unexpected variant should fail the test"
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
