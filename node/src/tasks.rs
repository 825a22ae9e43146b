//! Runs background tasks, and reports the ones that panic.
//!
//! Tokio only keeps a panic for whoever joins the task, and nobody joins a loop that should run
//! forever. A bug could therefore turn a safeguard off without anyone noticing.
//!
//! **Invariant:** every task of this crate that outlives a request or a connection belongs to a
//! [`Tasks`]. `tests/tidy/tasks.rs` lists the modules that can spawn in any other way.

use std::fmt;
use std::future::pending;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raft_store::runtime::in_simulated_process;
use tokio::task::{AbortHandle, JoinError, JoinSet, spawn_blocking};

/// A group of background tasks. Dropping it aborts them.
pub struct Tasks {
    running: Mutex<JoinSet<()>>,
    on_panic: Arc<dyn Fn(&'static str) + Send + Sync>,
}

impl Tasks {
    /// Creates a group that calls `on_panic` with the name of each task that panics.
    pub fn new(on_panic: impl Fn(&'static str) + Send + Sync + 'static) -> Self {
        Self {
            running: Mutex::default(),
            on_panic: Arc::new(on_panic),
        }
    }

    /// Returns an empty group that handles panics in the same way, but has its own lifetime.
    #[must_use]
    pub fn new_group(&self) -> Self {
        Self {
            running: Mutex::default(),
            on_panic: Arc::clone(&self.on_panic),
        }
    }

    /// Starts a task, which is free to return. Operators see `name` as "the NAME task".
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> AbortHandle {
        let on_panic = Arc::clone(&self.on_panic);
        // As with any tokio task, the future is dropped after a panic instead of being polled again.
        let watched = AssertUnwindSafe(task.boxed())
            .catch_unwind()
            .map(move |result| {
                if result.is_err() {
                    on_panic(name);
                }
            });

        let mut running = self.running.lock();
        // Reap finished tasks so that the set doesn't grow.
        while running.try_join_next().is_some() {}
        running.spawn(in_simulated_process(watched))
    }

    /// Aborts the tasks, and waits until they have ended.
    pub(crate) async fn shutdown(&self) {
        let mut running = std::mem::take(&mut *self.running.lock());
        running.shutdown().await;
    }
}

impl fmt::Debug for Tasks {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Tasks").finish_non_exhaustive()
    }
}

/// Runs blocking work on another thread. If the work panics, so does the calling task.
pub(crate) async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match propagate_panic(spawn_blocking(work).await) {
        Some(output) => output,
        // The runtime is shutting down, and is about to drop the caller too.
        None => pending().await,
    }
}

/// Returns the output of a joined task, or `None` if it was canceled. Its panic becomes the caller's.
pub(crate) fn propagate_panic<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined {
        Ok(output) => Some(output),
        Err(error) => resume_unwind(error.try_into_panic().ok()?),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn only_a_panic_is_reported_and_the_other_tasks_keep_running() {
        let (sender, mut panics) = mpsc::unbounded_channel();
        let tasks = Tasks::new(move |name| sender.send(name).unwrap()).new_group();

        tasks.spawn("returning", async {});
        tasks.spawn("aborted", pending()).abort();
        let survivor = tasks.spawn("surviving", pending());
        tasks.spawn("panicking", async { panic!("injected by the test") });
        tokio::task::yield_now().await;
        assert_eq!(panics.try_recv(), Ok("panicking"));
        assert!(!survivor.is_finished());

        let blocking = tasks.spawn("blocking", unblock(|| panic!("injected by the test")));
        while !blocking.is_finished() {
            tokio::task::yield_now().await;
        }
        assert_eq!(panics.try_recv(), Ok("blocking"));

        drop(tasks);
        assert_eq!(panics.recv().await, None);
    }
}
