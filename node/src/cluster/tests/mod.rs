//! Three complete nodes in one process, with real sockets, TLS and RocksDB directories.

mod confirmed;
mod copies;
mod crashes;
mod forms;
mod hellos;
mod hostile;
mod leaders;
mod restarts;
mod simulated;
pub(crate) mod simulation;
mod strangers;
mod world;
