//! Sends requests and measures the replies.

use std::fs;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::connection::{Connection, Signer};
use super::lower_bound::elapsed_ms;
use super::{Error, percentile};

/// How long one measurement takes.
const MEASUREMENT_TIME: Duration = Duration::from_millis(250);

/// Linux counts the processor time of a process in hundredths of a second.
const TICK_MS: f64 = 10.0;

/// What the measurements of one kind have found.
#[derive(Default)]
pub(super) struct Load {
    /// The time of each reply in milliseconds.
    latencies_ms: Vec<f64>,
    /// The time of all measurements, in milliseconds.
    time: f64,
    /// The processor time of the leader, and of both followers together.
    cpu_times: [f64; 2],
}

impl Load {
    /// Sends requests through this number of connections at the same time. `processes` are the leader and
    /// its followers, if they are known.
    pub(super) async fn measure(
        &mut self,
        signer: &Signer,
        connections: u8,
        processes: &[u32],
    ) -> Result<(), Error> {
        let before = cpu_times(processes)?;
        let start = Instant::now();
        let latencies_ms = (0..connections).map(|number| send(signer.connection(number), start));
        self.latencies_ms
            .extend(try_join_all(latencies_ms).await?.concat());
        self.time += elapsed_ms(start);
        let after = cpu_times(processes)?;
        for (sum, (before, after)) in self.cpu_times.iter_mut().zip(before.iter().zip(after)) {
            *sum += after - before;
        }
        Ok(())
    }

    /// Returns a percentile of the time of a reply, in milliseconds.
    pub(super) fn latency_ms(&self, percent: usize) -> f64 {
        percentile(&self.latencies_ms, percent)
    }

    /// Returns the number of signatures per second.
    pub(super) fn per_second(&self) -> f64 {
        self.count() / self.time * 1_000.0
    }

    /// Returns the processor time for one signature in milliseconds, of the leader and of one follower.
    pub(super) fn cpu_times(&self) -> [f64; 2] {
        let [leader, followers] = self.cpu_times;
        let each = |time: f64| {
            if time > 0.0 {
                time / self.count()
            } else {
                f64::NAN
            }
        };
        [leader, followers / 2.0].map(each)
    }

    fn count(&self) -> f64 {
        f64::from(u32::try_from(self.latencies_ms.len()).unwrap_or(u32::MAX))
    }
}

/// Sends one request after another.
async fn send(mut connection: Connection<'_>, start: Instant) -> Result<Vec<f64>, Error> {
    let mut times = Vec::new();
    while start.elapsed() < MEASUREMENT_TIME {
        let request = connection.request()?;
        let sent = Instant::now();
        connection.sign(&request).await?;
        times.push(elapsed_ms(sent));
    }
    Ok(times)
}

/// Returns the processor time that the leader and the followers have used, in milliseconds.
fn cpu_times(processes: &[u32]) -> Result<[f64; 2], Error> {
    let mut times = [0.0; 2];
    for (place, pid) in processes.iter().enumerate() {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The name of the program, in parentheses, may contain spaces.
        let (_, fields) = stat.rsplit_once(')').ok_or("no process name")?;
        let ticks = fields.split_whitespace().skip(11).take(2);
        let ticks: u32 = ticks.map(str::parse::<u32>).sum::<Result<_, _>>()?;
        let [of_leader, of_followers] = &mut times;
        let sum = if place == 0 { of_leader } else { of_followers };
        *sum += f64::from(ticks) * TICK_MS;
    }
    Ok(times)
}
