//! Three complete nodes in one process, with real sockets, TLS and RocksDB directories.

mod bootstrap;
mod copies;
mod crashes;
mod hellos;
mod hostile;
mod impostors;
mod leaders;
mod read_barrier;
mod restarts;
mod simulated;
pub(crate) mod simulation;
mod world;
