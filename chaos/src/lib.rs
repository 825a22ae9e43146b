//! Quorate's fault-injection tests and benchmark: a deterministic simulator, scenarios on real
//! nodes, operator-error tests, and the report of their results.

mod baker;
pub mod bench;
pub mod cli;
pub mod convert;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod operator;
pub mod real;
pub mod report;
pub mod results;
pub mod screen;
pub mod sim;
