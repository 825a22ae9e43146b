//! A bounded buffer of log lines, which a dedicated thread writes out.

use std::borrow::Cow;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::config::LogFormat;

/// Once this much is buffered, further lines are dropped.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// The pause after each write. An isolated line is still written immediately, but a busy node's
/// lines are batched instead of each waking the thread.
const PAUSE: Duration = Duration::from_millis(20);

/// How long to wait for the final flush at exit, since whatever reads the log may be stuck.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The lines waiting to be written.
#[derive(Debug, Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    /// JSON output is already escaped, so it doesn't need sanitizing.
    is_json: bool,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<u8>,
    is_closed: bool,
    is_flushed: bool,
}

/// A handle to the writer thread. Dropping it flushes the queue.
#[derive(Debug)]
pub(crate) struct Writer {
    queue: Arc<Queue>,
}

impl Writer {
    pub(super) fn start(out: impl Write + Send + 'static, format: LogFormat) -> io::Result<Self> {
        let queue = Arc::new(Queue {
            is_json: format == LogFormat::Json,
            ..Queue::default()
        });
        let shared = Arc::clone(&queue);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || shared.write_to(out))?;
        Ok(Self { queue })
    }

    pub(super) fn queue(&self) -> Arc<Queue> {
        Arc::clone(&self.queue)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let Queue { state, changed, .. } = &*self.queue;
        let mut state = state.lock();
        state.is_closed = true;
        changed.notify_all();
        changed.wait_while_for(&mut state, |state| !state.is_flushed, FLUSH_TIMEOUT);
    }
}

impl Queue {
    fn write_to(&self, mut out: impl Write) {
        loop {
            let mut state = self.state.lock();
            self.changed.wait_while(&mut state, |state| {
                state.lines.is_empty() && !state.is_closed
            });
            let lines = std::mem::take(&mut state.lines);
            let is_last = state.is_closed;
            // Unlock before writing, so that a blocked write doesn't block the threads that log.
            drop(state);

            // There is nowhere to report an error.
            out.write_all(&lines).ok();
            if is_last {
                break;
            }
            thread::sleep(PAUSE);
        }

        self.state.lock().is_flushed = true;
        self.changed.notify_all();
    }
}

impl Write for &Queue {
    /// Queues one event as a single printable line, so that its fields can't forge other lines.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = event.trim_suffix(b"\n");
        let is_plain = self.is_json || text.iter().all(|byte| (b' '..=b'~').contains(byte));
        let line = if is_plain {
            Cow::Borrowed(text)
        } else {
            Cow::Owned(tezos::sanitize::single_line(&String::from_utf8_lossy(text)).into_bytes())
        };

        let mut state = self.state.lock();
        if state.lines.len() < BYTES_MAX {
            state.lines.extend_from_slice(&line);
            state.lines.push(b'\n');
            self.changed.notify_all();
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_stuck_reader_causes_whole_lines_to_be_dropped_without_blocking() {
        let (mut reader, out) = io::pipe().unwrap();
        let writer = Writer::start(out, LogFormat::Text).unwrap();
        let line = format!("{}\n", "x".repeat(999));
        for _ in 0..10_000 {
            (&*writer.queue()).write_all(line.as_bytes()).unwrap();
        }

        let reading = thread::spawn(move || {
            let mut text = String::new();
            reader.read_to_string(&mut text).unwrap();
            text
        });
        drop(writer);
        let text = reading.join().unwrap();
        assert!((BYTES_MAX..BYTES_MAX * 3).contains(&text.len()));
        assert_eq!(text, line.repeat(text.lines().count()));
    }
}
