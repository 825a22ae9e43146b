//! Turns SIGINT and SIGTERM into a clean shutdown. By default, they would kill the process and
//! leave the socket and a stale mount behind.

use std::{io, process::ExitCode, sync::mpsc::Sender, thread};

use nix::sys::signal::{SigSet, Signal};

#[derive(Clone, Copy, Debug)]
pub(super) enum StopReason {
    /// The `stop` command or an external `umount`.
    Command,
    /// SIGINT.
    Interrupted,
    /// SIGTERM.
    Terminated,
}

impl StopReason {
    /// Follows the shell's convention of 128 plus the signal number.
    pub(super) fn exit_code(self) -> ExitCode {
        match self {
            Self::Command => ExitCode::SUCCESS,
            Self::Interrupted => ExitCode::from(130),
            Self::Terminated => ExitCode::from(143),
        }
    }
}

/// The shutdown signals, blocked so that one thread can wait for them.
pub(super) struct Signals(SigSet);

impl Signals {
    /// Blocks the signals. Call this before starting any threads, so that they inherit the mask.
    pub(super) fn block() -> io::Result<Self> {
        let signals: SigSet = [Signal::SIGINT, Signal::SIGTERM].into_iter().collect();
        signals.thread_block()?;
        Ok(Self(signals))
    }

    /// Starts a thread that sends the first signal to `stop`.
    pub(super) fn forward_to(self, stop: Sender<StopReason>) -> io::Result<()> {
        thread::Builder::new()
            .name("lossyfs-signals".to_owned())
            .spawn(move || {
                let reason = match self.0.wait() {
                    Ok(Signal::SIGINT) => StopReason::Interrupted,
                    Ok(_) | Err(_) => StopReason::Terminated,
                };

                // The receiver is gone if the process is already shutting down.
                let _ignored: Result<(), _> = stop.send(reason);
            })?;
        Ok(())
    }
}
