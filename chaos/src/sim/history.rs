//! The chronological record of a run, which the checker reads afterward.

use std::time::Duration;

use checker::history::{Event, Line};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tezos::Digest;
use tokio::time::Instant;

/// The events so far, with timestamps in virtual time since the start of the run.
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

    /// Appends an event with the current time.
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

    /// Returns the timestamp that lies `time` in the future.
    #[must_use]
    pub fn at_us_after(&self, time: Duration) -> u64 {
        let time = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.at_us().saturating_add(time)
    }

    /// Allocates an ID for a signing request.
    pub fn next_request(&self) -> u64 {
        next(&mut self.state.lock().requests)
    }

    /// Allocates an ID for an operator command.
    pub fn next_command(&self) -> u64 {
        next(&mut self.state.lock().commands)
    }

    /// Records the start of a fault, and returns its ID. `proof` describes the fault's effect.
    pub fn record_fault_start(&self, name: &str, nodes: Vec<u64>, proof: String) -> u64 {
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

    pub fn record_fault_end(&self, fault: u64) {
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

/// Hashes an encoded history, so that two runs can be compared.
#[must_use]
pub fn history_hash(json_lines: &[u8]) -> String {
    hex::encode(Digest::of(json_lines).as_bytes())
}
