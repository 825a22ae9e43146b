//! Measures the two costs that every signature includes: an fdatasync and a network round trip.

use std::fs::{self, File};
use std::io::{self, Seek as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use super::error::ScenarioError;
use crate::results::Measurement;

const SAMPLES: usize = 200;

/// The size of a write: about one log entry.
const WRITE_BYTES: usize = 512;

/// Measures fdatasync on a file that is preallocated, like the write-ahead log.
pub(crate) fn fdatasync(directory: &Path) -> Result<Measurement, ScenarioError> {
    let file = directory.join("fdatasync.probe");
    let samples = sample_fdatasync(&file).map_err(ScenarioError::file(&file))?;
    Ok(summarize("fdatasync of 512 bytes", samples))
}

fn sample_fdatasync(file: &Path) -> io::Result<Vec<Duration>> {
    let mut probe = File::create(file)?;
    probe.write_all(&[0; SAMPLES * WRITE_BYTES])?;
    probe.sync_all()?;
    probe.rewind()?;

    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        let start = Instant::now();
        probe.write_all(&[0x51; WRITE_BYTES])?;
        probe.sync_data()?;
        samples.push(start.elapsed());
    }

    fs::remove_file(file)?;
    Ok(samples)
}

/// Measures an HTTP request over an open connection. This is a lower bound for a Raft message,
/// which also needs TLS and processing.
pub(crate) async fn round_trip(ops_url: &str) -> Result<Measurement, ScenarioError> {
    let url = format!("{ops_url}/livez");
    let http = super::world::http()?;

    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        let start = Instant::now();
        let response = http.get(&url).send().await;
        response.map_err(|error| ScenarioError::step(format!("{url}: {error}")))?;
        samples.push(start.elapsed());
    }
    Ok(summarize("HTTP round trip to a node", samples))
}

fn summarize(what: &str, mut samples: Vec<Duration>) -> Measurement {
    samples.sort_unstable();
    let percentile = |percent: usize| {
        let rank = samples.len().saturating_mul(percent).div_ceil(100);
        let time = samples.get(rank.saturating_sub(1)).copied();
        u64::try_from(time.unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
    };

    Measurement {
        what: what.to_owned(),
        p50_us: percentile(50),
        p99_us: percentile(99),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_uses_nearest_rank_percentiles() {
        let samples = (1..=200).rev().map(Duration::from_micros).collect();
        let Measurement { p50_us, p99_us, .. } = summarize("", samples);
        assert_eq!((p50_us, p99_us), (100, 198));
        assert_eq!(summarize("", Vec::new()).p99_us, 0);
    }
}
