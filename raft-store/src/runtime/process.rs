//! Groups the tasks of one simulated node, so that a simulation can pause and kill it like a
//! process.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use tokio::task::JoinHandle;

thread_local! {
    /// The process whose task is being polled. There is none outside a simulation.
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

/// The tasks of one run of a simulated node. Clones refer to the same process.
///
/// A process owns the futures passed to [`Self::run`], and everything that they start through
/// [`spawn`](super::spawn) or [`in_simulated_process`]. They're polled only while the process is
/// running.
#[derive(Clone, Debug, Default)]
pub struct Process(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    state: State,
    /// The tasks to wake when the process runs again or is killed.
    waiting: Vec<Waker>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum State {
    #[default]
    Running,
    Paused,
    Killed,
}

impl Process {
    /// Creates a running process without any tasks.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs `future` as a part of this process. If the process is killed first, it never resolves.
    pub fn run<F: Future + Send>(
        &self,
        future: F,
    ) -> impl Future<Output = F::Output> + Send + use<F> {
        let process = self.clone();
        let mut slot = Some(Box::pin(future));

        poll_fn(move |context| {
            let Some(future) = slot.as_mut() else {
                return Poll::Pending;
            };
            match process.poll_state(context.waker()) {
                State::Running => {
                    let _current = Current::enter(&process);
                    future.as_mut().poll(context)
                }
                State::Paused => Poll::Pending,
                State::Killed => {
                    // Drop the future to release whatever it owns, as the kernel would.
                    slot = None;
                    Poll::Pending
                }
            }
        })
    }

    /// Spawns a task of this process.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        tokio::spawn(self.run(future))
    }

    /// Stops polling, like `SIGSTOP`. Time does not stop.
    pub fn pause(&self) {
        let mut shared = self.0.lock();
        if shared.state == State::Running {
            shared.state = State::Paused;
        }
    }

    /// Polls again after [`Self::pause`], like `SIGCONT`.
    pub fn resume(&self) {
        if self.0.lock().state == State::Paused {
            self.set_state(State::Running);
        }
    }

    /// Kills the process, like `SIGKILL`. Each task is dropped the next time that it wakes up.
    /// Crash the node's disk at the same time, so that destructors can't write to it.
    pub fn kill(&self) {
        self.set_state(State::Killed);
    }

    #[must_use]
    pub fn is_killed(&self) -> bool {
        self.0.lock().state == State::Killed
    }

    fn set_state(&self, state: State) {
        let waiting = {
            let mut shared = self.0.lock();
            shared.state = state;
            std::mem::take(&mut shared.waiting)
        };
        for waker in waiting {
            waker.wake();
        }
    }

    /// Returns the state. If the process is paused, `waker` is woken when that changes.
    fn poll_state(&self, waker: &Waker) -> State {
        let mut shared = self.0.lock();
        if shared.state == State::Paused {
            shared.waiting.push(waker.clone());
        }
        shared.state
    }
}

/// Makes a process current, and restores the previous one on drop, even during a panic.
struct Current(Option<Process>);

impl Current {
    fn enter(process: &Process) -> Self {
        Self(CURRENT.replace(Some(process.clone())))
    }
}

impl Drop for Current {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// Attaches `future` to the current simulated process, so that it is paused or killed with its
/// node. Use this with another spawner, such as a `JoinSet`.
///
/// Outside the simulator, this simply runs `future`.
pub fn in_simulated_process<F: Future + Send>(
    future: F,
) -> impl Future<Output = F::Output> + Send + use<F> {
    // Look the process up now, because the future is first polled from a different task.
    let process = CURRENT.with_borrow(Clone::clone);
    async move {
        match process {
            None => future.await,
            Some(process) => process.run(future).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::runtime::spawn;

    /// Counts tenths of a second in a task that another task spawns.
    fn spawn_counter(process: &Process) -> Arc<AtomicU64> {
        let count = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&count);
        process.spawn(async move {
            spawn(async move {
                loop {
                    sleep(Duration::from_millis(100)).await;
                    counted.fetch_add(1, Ordering::Relaxed);
                }
            });
        });
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_process_continues_after_it_is_resumed() {
        let process = Process::new();
        let other = Process::new();
        let count = spawn_counter(&process);
        let other_count = spawn_counter(&other);
        sleep(Duration::from_millis(450)).await;

        process.pause();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(count.load(Ordering::Relaxed), 4);
        assert_eq!(
            other_count.load(Ordering::Relaxed),
            104,
            "the other process should keep running"
        );

        process.resume();
        sleep(Duration::from_millis(450)).await;
        assert_eq!(
            count.load(Ordering::Relaxed),
            9,
            "expected one overdue tick and four regular ones"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_killed_process_drops_its_tasks() {
        let process = Process::new();
        let count = spawn_counter(&process);
        sleep(Duration::from_millis(450)).await;

        process.kill();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(count.load(Ordering::Relaxed), 4);
        assert_eq!(Arc::strong_count(&count), 1, "its tasks are dropped");
        assert!(process.is_killed());

        process.resume();
        assert!(process.is_killed(), "an ended process can't be resumed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_process_can_be_killed() {
        let process = Process::new();
        let count = spawn_counter(&process);
        sleep(Duration::from_millis(450)).await;
        process.pause();
        sleep(Duration::from_secs(1)).await;

        process.kill();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(count.load(Ordering::Relaxed), 4);
        assert_eq!(Arc::strong_count(&count), 1);
    }
}
