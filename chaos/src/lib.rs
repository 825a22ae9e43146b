//! Fault tests for Quorate: a simulator, real nodes under load, and the report of results. Also a
//! benchmark.

pub mod bench;
pub mod cli;
pub mod convert;
#[cfg(test)]
mod documents;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod operator;
pub mod real;
pub mod report;
pub mod results;
pub mod screen;
pub mod sim;
