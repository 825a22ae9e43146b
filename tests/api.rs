//! Tests the signer API that bakers and load balancers use.

mod chain_head;
mod client_example;
mod https;
mod octez_traffic;
mod open_files;
mod taquito;
