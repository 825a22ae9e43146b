//! A background thread that is fed through a queue and joined on drop.

use std::{fmt, io, sync::mpsc, thread};

/// Dropping a worker closes its queue, and blocks until the thread has finished.
pub(crate) struct Worker<T> {
    // Both fields are `None` only during `drop`.
    queue: Option<mpsc::Sender<T>>,
    thread: Option<thread::JoinHandle<()>>,
}

impl<T: Send + 'static> Worker<T> {
    /// Runs `work` in a new thread. It must return once the queue is closed.
    pub(crate) fn start(
        name: &str,
        work: impl FnOnce(mpsc::Receiver<T>) + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, items) = mpsc::channel();
        let thread = thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || work(items))?;
        Ok(Self {
            queue: Some(queue),
            thread: Some(thread),
        })
    }

    pub(crate) fn queue(&self, item: T) -> io::Result<()> {
        self.queue
            .as_ref()
            .and_then(|queue| queue.send(item).ok())
            .ok_or_else(|| io::Error::other("the worker thread has exited"))
    }
}

impl<T> fmt::Debug for Worker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.thread).finish()
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        drop(self.queue.take());
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}
