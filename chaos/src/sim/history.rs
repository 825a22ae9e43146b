//! The history of a run, and a hash that shows whether two histories are the same.

use std::time::Duration;

use checker::history::{Event, Line};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tezos::Digest;
use tokio::time::Instant;

/// The events so far. The time is virtual and starts with the run.
#[derive(Debug)]
pub struct History {
    began: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<Line>,
    requests: u64,
    commands: u64,
    faults: u64,
}

impl History {
    /// Creates the history of a run that starts now.
    pub fn new() -> Self {
        Self {
            began: Instant::now(),
            state: Mutex::default(),
        }
    }

    /// Adds an event that happens now.
    pub fn write(&self, event: Event) {
        let at_us = self.at_us();
        self.state.lock().lines.push(Line { at_us, event });
    }

    /// Returns the virtual time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the virtual time since the start of the run, in microseconds.
    pub fn at_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns the virtual time in `time` from now, in microseconds.
    #[must_use]
    pub fn at_us_after(&self, time: Duration) -> u64 {
        let time = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.at_us().saturating_add(time)
    }

    /// Returns the number for a new request.
    pub fn next_request(&self) -> u64 {
        next(&mut self.state.lock().requests)
    }

    /// Returns the number for a new command.
    pub fn next_command(&self) -> u64 {
        next(&mut self.state.lock().commands)
    }

    /// Adds the start of a fault, and returns its number.
    pub fn fault(&self, name: &str, nodes: Vec<u64>, proof: String) -> u64 {
        let fault = next(&mut self.state.lock().faults);
        let name = name.to_owned();
        self.write(Event::Fault {
            fault,
            name,
            nodes,
            proof,
        });
        fault
    }

    /// Adds the end of a fault.
    pub fn fault_ended(&self, fault: u64) {
        self.write(Event::FaultEnded { fault });
    }

    /// Returns the lines so far. Drop the guard before writing another one.
    pub fn lines(&self) -> MappedMutexGuard<'_, [Line]> {
        MutexGuard::map(self.state.lock(), |state| state.lines.as_mut_slice())
    }

    /// Removes and returns all lines.
    pub fn take(&self) -> Vec<Line> {
        std::mem::take(&mut self.state.lock().lines)
    }
}

impl Default for History {
    fn default() -> Self {
        Self::new()
    }
}

fn next(counter: &mut u64) -> u64 {
    *counter = counter.saturating_add(1);
    *counter
}

/// Returns the lines as JSON, in the format of the checker.
pub fn json_lines(lines: &[Line]) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut bytes, line)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

/// Returns the hash of an encoded history.
#[must_use]
pub fn trace(json_lines: &[u8]) -> String {
    hex::encode(Digest::of(json_lines).as_bytes())
}
