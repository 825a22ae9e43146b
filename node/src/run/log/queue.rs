//! Collects the lines of the log, and writes them in a thread.

use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The most bytes that wait. Further lines are dropped.
const BYTES_MAX: usize = 2 << 20;

/// The pause after each write. So a single line is written immediately, and a busy node does not wake the
/// thread for each one.
const PAUSE: Duration = Duration::from_millis(20);

/// How long the end of the process waits for the last lines. Their reader may hang.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The lines that are not written yet.
#[derive(Debug, Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    /// JSON has its own escapes.
    is_json: bool,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<u8>,
    is_closed: bool,
    is_flushed: bool,
}

/// The thread. Dropping this writes the last lines.
#[derive(Debug)]
pub(crate) struct Writer {
    queue: Arc<Queue>,
}

impl Writer {
    pub(super) fn start(out: impl Write + Send + 'static, is_json: bool) -> io::Result<Self> {
        let queue = Arc::new(Queue {
            is_json,
            ..Queue::default()
        });
        let shared = Arc::clone(&queue);
        let thread = thread::Builder::new().name("log".to_owned());
        thread.spawn(move || shared.write_to(out))?;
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
            let is_idle = |state: &mut State| state.lines.is_empty() && !state.is_closed;
            self.changed.wait_while(&mut state, is_idle);
            let (lines, is_last) = (std::mem::take(&mut state.lines), state.is_closed);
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
    /// Takes one event. Whatever its fields have, it stays one visible line.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = event.strip_suffix(b"\n").unwrap_or(event);
        let is_plain = self.is_json || text.iter().all(|byte| (b' '..=b'~').contains(byte));
        let cleaned = (!is_plain).then(|| tezos::printed::line(&String::from_utf8_lossy(text)));
        let mut state = self.state.lock();
        if state.lines.len() < BYTES_MAX {
            state
                .lines
                .extend_from_slice(cleaned.as_ref().map_or(text, String::as_bytes));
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
        let writer = Writer::start(out, false).unwrap();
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
