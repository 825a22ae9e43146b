//! Runs cryptography on one thread per core, so that a burst of requests can't delay heartbeats.
//!
//! The node's own blocking pool won't do. It must be able to grow while a disk hangs, so a burst
//! would start hundreds of threads, which would all compete with the only async worker.

use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Only this runtime's blocking pool is used.
#[expect(clippy::expect_used, reason = "only an I/O driver can fail to start")]
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("compute")
        .max_blocking_threads(available_parallelism().map_or(1, NonZero::get))
        .build()
        .expect("a runtime without drivers")
});

/// Queues `work`, which runs even if the caller stops waiting for it. It must not wait for I/O
/// other than the audit file, without which the node couldn't sign anyway.
///
/// The simulator's single-threaded runtime simply calls `work`, which keeps runs reproducible.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return work();
    }

    // The pool never shuts down, so the only possible error is a panic.
    POOL.spawn_blocking(work)
        .await
        .unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_burst_uses_one_thread_per_core_and_not_the_worker() {
        let mut burst = JoinSet::new();
        for _ in 0..200 {
            burst.spawn(compute(|| {
                thread::sleep(Duration::from_millis(1));
                thread::current()
            }));
        }

        let mut ids = Vec::new();
        for thread in burst.join_all().await {
            assert_eq!(thread.name(), Some("compute"));
            if !ids.contains(&thread.id()) {
                ids.push(thread.id());
            }
        }
        assert!(ids.len() <= available_parallelism().unwrap().get());
    }
}
