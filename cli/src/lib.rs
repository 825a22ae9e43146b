//! The program `quorate`: its command line, and the operator's tools. The signer itself is the crate `node`,
//! which imports nothing from here.

mod activation;
mod baker_host;
pub mod commands;
pub mod dev;
pub mod keys_file;
pub mod local;
pub mod migrate;
mod operations;
pub mod recovery;
pub mod ui;

/// The result of anything that can end a command.
pub type Result<T, E = node::exit::ExitError> = std::result::Result<T, E>;
