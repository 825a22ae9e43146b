//! Pauses the node's process with SIGSTOP.
//!
//! **Invariant:** the node always resumes. A separate watchdog process pauses it, and resumes it
//! when this process exits for any reason or the time limit passes.

use std::fmt::Display;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use node::exit::ExitError;
use rustix::process::{Pid, Signal, kill_process};

use crate::Result;

/// Pauses process `$0`, prints a newline, and resumes the process when standard input is closed or
/// after `$1` seconds.
const WATCHDOG_SCRIPT: &str = concat!(
    "trap '' HUP INT QUIT TERM TSTP PIPE; ",
    r#"kill -STOP "$0" || exit; "#,
    "echo; ",
    r#"timeout -s KILL "$1" cat; "#,
    r#"kill -CONT "$0""#,
);

/// A guard that keeps the node paused until it is dropped.
pub(super) struct PausedNode {
    node: Pid,
    watchdog: Child,
}

impl PausedNode {
    /// Pauses the node. The watchdog resumes it one second after `limit` at the latest.
    pub(super) fn new(node: Pid, limit: Duration) -> Result<Self> {
        // PID 1 ignores a SIGSTOP that comes from inside its own namespace.
        if node.is_init() {
            return Err(cannot_pause("it is the first process of its container"));
        }

        // A separate process group keeps Ctrl-C and Ctrl-Z away from the watchdog.
        let watchdog = Command::new("sh")
            .args(["-c", WATCHDOG_SCRIPT])
            .arg(node.as_raw_nonzero().to_string())
            .arg(limit.as_secs().saturating_add(1).to_string())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(cannot_pause)?;

        // Create the guard before waiting for the newline, so that an error resumes the node.
        let mut paused = Self { node, watchdog };
        if let Some(mut stdout) = paused.watchdog.stdout.take() {
            stdout
                .read_exact(&mut [0])
                .map_err(|_closed| cannot_pause("sending SIGSTOP to its process failed"))?;
        }
        Ok(paused)
    }
}

impl Drop for PausedNode {
    fn drop(&mut self) {
        // Resume the node ourselves, in case someone has killed the watchdog.
        kill_process(self.node, Signal::CONT).ok();

        // `wait` closes the watchdog's standard input, which makes it exit.
        self.watchdog.wait().ok();
    }
}

fn cannot_pause(reason: impl Display) -> ExitError {
    ExitError::failed(format!("cannot pause this node: {reason}"))
}
