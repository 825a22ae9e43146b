//! A thin layer over tokio that lets the simulator control a node's tasks.
//!
//! The simulator runs several nodes on one thread with virtual time. To make its runs reproducible,
//! openraft's random numbers are derived from a [`seed`]. To let it pause and kill nodes, every
//! task belongs to a [`Process`]. Neither has any effect in production.

mod blocking;
mod compute;
mod openraft;
mod process;
mod random;

use std::future::Future;

use tokio::task::JoinHandle;

pub use self::blocking::{lock_blocking, run_blocking};
pub use self::compute::compute;
pub use self::openraft::Runtime;
pub use self::process::{Process, in_simulated_process};
pub use self::random::{SeedGuard, seed};

/// Spawns a task in the current [`Process`]. Use this instead of `tokio::spawn`, whose tasks would
/// keep running after their simulated node is killed.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(in_simulated_process(future))
}
