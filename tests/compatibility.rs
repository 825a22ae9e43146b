//! Compatibility with earlier releases: their interfaces and stored data, upgrades and downgrades.

mod downgrade;
mod earlier_data;
mod full_key;
mod invocations;
mod json_values;
mod refusals;
mod released;
mod rolling;
mod safety_stops;
mod upgrade;
