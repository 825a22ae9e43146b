//! The async runtime of openraft and of every task of a node: tokio, with two parts replaced.
//!
//! A simulation runs several nodes in one thread on virtual time, and repeats a run from its seed.
//! So random numbers come from that [`seed`], and each task knows its node, so that a node can be
//! paused and killed ([`Process`]). Outside a simulation, neither has an effect.

mod openraft;
mod process;
mod random;

use std::future::Future;

use tokio::task::JoinHandle;

pub use self::openraft::Runtime;
pub use self::process::{Process, within};
pub use self::random::{Seeded, seed};

/// Spawns a task that belongs to the process of the current task.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(within(future))
}
