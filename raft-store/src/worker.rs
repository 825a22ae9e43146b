//! A thread that works through a queue.

use std::{fmt, io, sync::mpsc, thread};

/// The thread and its queue. Dropping this closes the queue and waits until the thread has ended.
pub(crate) struct Worker<T> {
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
        let thread = thread::Builder::new().name(name.to_owned());
        Ok(Self {
            queue: Some(queue),
            thread: Some(thread.spawn(move || work(items))?),
        })
    }

    pub(crate) fn queue(&self, item: T) -> io::Result<()> {
        let queue = self.queue.as_ref();
        queue
            .and_then(|queue| queue.send(item).ok())
            .ok_or_else(|| io::Error::other("the thread has ended"))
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
