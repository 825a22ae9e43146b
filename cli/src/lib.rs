//! The `quorate` executable: its command line and the operator's tools.
//!
//! Start reading at [`commands`]. The signer daemon lives in the `node` crate, which doesn't depend
//! on this one. Some modules are public only so that the end-to-end and fault tests can use them.

mod activation;
pub mod baker_host;
pub mod commands;
pub mod dev;
pub mod key_policy;
pub mod keys_file;
pub mod local;
pub mod migrate;
mod operations;
pub mod recovery;
pub mod ui;

/// A result whose error carries the message and exit code of a failed command.
pub type Result<T, E = node::exit::ExitError> = std::result::Result<T, E>;
