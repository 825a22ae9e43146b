//! Waits for the end of a mount in the foreground.

use std::{io, process::ExitCode, sync::mpsc::Sender, thread};

use nix::sys::signal::{SigSet, Signal};

/// The reason for the end.
#[derive(Clone, Copy, Debug)]
pub(super) enum StopReason {
    /// The command `stop`.
    Command,
    /// Ctrl-C.
    Interrupted,
    /// SIGTERM.
    Terminated,
}

impl StopReason {
    /// Returns the usual exit code.
    pub(super) fn exit_code(self) -> ExitCode {
        match self {
            Self::Command => ExitCode::SUCCESS,
            Self::Interrupted => ExitCode::from(130),
            Self::Terminated => ExitCode::from(143),
        }
    }
}

/// Handles Ctrl-C and SIGTERM. Otherwise they would leave the socket and the mount behind.
pub(super) struct Signals(SigSet);

impl Signals {
    /// Blocks the signals. Call it before any other thread starts.
    pub(super) fn block() -> io::Result<Self> {
        let signals: SigSet = [Signal::SIGINT, Signal::SIGTERM].into_iter().collect();
        signals.thread_block()?;
        Ok(Self(signals))
    }

    /// Reports the first signal, from a separate thread.
    pub(super) fn forward_to(self, stop: Sender<StopReason>) -> io::Result<()> {
        let wait = move || {
            let why = match self.0.wait() {
                Ok(Signal::SIGINT) => StopReason::Interrupted,
                Ok(_) | Err(_) => StopReason::Terminated,
            };
            // The mount may end at the same time.
            let _late: Result<(), _> = stop.send(why);
        };
        thread::Builder::new()
            .name("lossyfs-signals".to_owned())
            .spawn(wait)
            .map(|_| ())
    }
}
