//! The program `quorate`: its command line, and the operator's tools. The signer itself is the crate `node`,
//! which imports nothing from here.

mod activation;
mod baker_host;
pub mod commands;
pub mod dev;
pub mod keys_file;
pub mod local;
pub mod migrate;
mod path_argument;
pub mod recovery;
