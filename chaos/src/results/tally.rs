//! Counts passed and failed tests, and formats the total like `cargo test`.

use std::fmt;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub struct Tally {
    started: Instant,
    passed: u64,
    failed: u64,
}

impl Tally {
    /// Starts counting and measuring the time.
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            passed: 0,
            failed: 0,
        }
    }

    pub const fn count(&mut self, passed: bool) {
        let counter = if passed {
            &mut self.passed
        } else {
            &mut self.failed
        };
        *counter = counter.saturating_add(1);
    }

    pub const fn passed(&self) -> u64 {
        self.passed
    }

    pub const fn failed(&self) -> u64 {
        self.failed
    }

    /// Returns whether at least one test passed and none failed.
    pub const fn is_ok(&self) -> bool {
        self.failed == 0 && self.passed > 0
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

/// `test result: ok. 12 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.10s`
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "test result: {}. {} passed; {} failed; 0 ignored; 0 measured; 0 filtered out; finished in {:.2}s",
            if self.is_ok() { "ok" } else { "FAILED" },
            self.passed,
            self.failed,
            self.elapsed().as_secs_f64()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_without_a_passed_test_is_not_ok() {
        let mut tally = Tally::start();
        assert!(!tally.is_ok());

        tally.count(true);
        assert!(
            tally.to_string().starts_with(
                "test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in "
            )
        );

        tally.count(false);
        assert!(
            tally
                .to_string()
                .starts_with("test result: FAILED. 1 passed; 1 failed;")
        );
    }
}
