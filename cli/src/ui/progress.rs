//! Tells the operator what a slow command is waiting for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use node::input::without_secrets;
use parking_lot::Mutex;
use status::text::Text;

use super::stream::Stream;

/// Shorter waits aren't worth mentioning.
const DELAY: Duration = Duration::from_secs(2);
const FRAME: Duration = Duration::from_millis(100);

/// The spinner on the screen. Whoever holds the lock has the terminal to themselves.
static SPINNER: Mutex<Option<ProgressBar>> = Mutex::new(None);
static IS_WAITING: AtomicBool = AtomicBool::new(false);

/// A guard that reports a wait on standard error, from two seconds after it's created until it's
/// dropped. A terminal gets a spinner, and anything else gets one line. If guards are nested, only
/// the outermost one is shown.
///
/// The guard runs a thread so that it also works around blocking calls. Don't hold it while the
/// process becomes the node's user, because that thread would remain root.
#[derive(Debug)]
#[must_use = "the wait ends when the guard is dropped"]
pub struct Progress {
    /// `None` for a nested guard.
    display: Option<DisplayThread>,
}

#[derive(Debug)]
struct DisplayThread {
    updates: Sender<Wait>,
    thread: JoinHandle<()>,
}

impl Progress {
    /// Starts a wait of unknown length, with a message such as "Waiting for a quorum".
    pub fn start(message: &str) -> Self {
        Self::spawn(Wait::new(message, None))
    }

    /// Starts a wait that is expected to end after `remaining`.
    pub fn countdown(message: &str, remaining: Duration) -> Self {
        Self::spawn(Wait::new(message, Some(remaining)))
    }

    /// Replaces the message and the countdown.
    pub fn update(&self, message: &str, remaining: Option<Duration>) {
        if let Some(DisplayThread { updates, .. }) = &self.display {
            updates.send(Wait::new(message, remaining)).ok();
        }
    }

    fn spawn(wait: Wait) -> Self {
        if IS_WAITING.swap(true, Ordering::Relaxed) {
            return Self { display: None };
        }

        let (sender, updates) = mpsc::channel();
        let thread = thread::Builder::new().spawn(move || display(wait, &updates));
        Self {
            display: thread.ok().map(|thread| DisplayThread {
                updates: sender,
                thread,
            }),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(DisplayThread { updates, thread }) = self.display.take() {
            // Closing the channel ends the thread. Join it before `suspend` erases the spinner, or
            // it could draw another one.
            drop(updates);
            thread.join().ok();
            suspend(|| IS_WAITING.store(false, Ordering::Relaxed));
        }
    }
}

/// Keeps the spinner off the screen while `use_terminal` prints or prompts. Calls must not nest.
pub(super) fn suspend<T>(use_terminal: impl FnOnce() -> T) -> T {
    let mut spinner = SPINNER.lock();
    if let Some(shown) = spinner.take() {
        shown.finish_and_clear();
    }
    use_terminal()
}

fn display(mut wait: Wait, updates: &Receiver<Wait>) {
    let started = Instant::now();
    loop {
        match updates.recv_timeout(FRAME) {
            Ok(updated) => wait = updated,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if started.elapsed() < DELAY {
            continue;
        }

        let mut screen = SPINNER.lock();
        let line = wait.describe(Instant::now());
        if screen.is_none() && Stream::Stderr.width().is_some() {
            *screen = Some(ProgressBar::new_spinner()).filter(|spinner| !spinner.is_hidden());
        }
        let Some(spinner) = &*screen else {
            Stream::Stderr.write(&format!("{line}\n"));
            return;
        };
        spinner.set_message(line);
        spinner.tick();
    }
}

struct Wait {
    message: String,
    end: Option<Instant>,
}

impl Wait {
    fn new(message: &str, remaining: Option<Duration>) -> Self {
        Self {
            message: Text::plain(message.replace('\n', " "))
                .map(without_secrets)
                .render(None),
            end: remaining.and_then(|remaining| Instant::now().checked_add(remaining)),
        }
    }

    fn describe(&self, now: Instant) -> String {
        let Some(remaining) = self.end.and_then(|end| end.checked_duration_since(now)) else {
            return format!("{}...", self.message);
        };
        let seconds = remaining.as_millis().div_ceil(1000);
        format!(
            "{}... ({}:{:02} left)",
            self.message,
            seconds / 60,
            seconds % 60
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_countdown_disappears_when_it_is_overdue() {
        let wait = Wait::new("Waiting for \x1b", Some(Duration::from_secs(90)));
        let end = wait.end.unwrap();

        assert_eq!(
            wait.describe(end - Duration::from_secs(65)),
            "Waiting for \\u{1b}... (1:05 left)"
        );
        assert_eq!(wait.describe(end + FRAME), "Waiting for \\u{1b}...");
    }
}
