//! The API for bakers.

mod chain_head;
pub(crate) mod https;
mod octez_traffic;
mod open_files;
mod taquito;
