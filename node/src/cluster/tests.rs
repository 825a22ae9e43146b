//! Tests that run three complete nodes in one process.
//!
//! There are two harnesses: `world` uses real sockets, TLS and RocksDB, while `simulation` uses an
//! in-memory network and disks in virtual time.

mod bootstrap;
mod copies;
mod crashes;
mod formats;
mod hellos;
mod hostile;
mod idle;
mod impostors;
mod leaders;
mod lost_nodes;
mod read_barrier;
mod restarts;
pub(crate) mod simulated;
pub(crate) mod simulation;
mod world;

pub(crate) use world::attestation;
