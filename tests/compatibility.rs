//! Compatibility with earlier releases: their interfaces and stored data, upgrades and downgrades.

pub(crate) mod builds;
mod downgrade;
mod earlier_data;
mod full_key;
mod invocations;
mod json_values;
mod refusals;
mod released;
pub(crate) mod rolling;
mod safety_stops;
mod upgrade;
