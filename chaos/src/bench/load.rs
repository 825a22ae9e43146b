//! Puts a signer or etcd under load, and measures its latency, throughput and CPU time.

use std::fs;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::lower_bound::elapsed_ms;
use super::{Error, percentile};

const MEASUREMENT_TIME: Duration = Duration::from_millis(250);

/// Linux reports CPU time in hundredths of a second.
const TICK_MS: f64 = 10.0;

/// One connection that sends requests one after another.
pub(super) trait Client {
    type Request;

    /// Builds the next request. This isn't timed.
    fn prepare(&mut self) -> Result<Self::Request, Error>;

    /// Sends a request, and waits until it has succeeded.
    async fn send(&mut self, request: &Self::Request) -> Result<(), Error>;
}

/// The accumulated measurements for one load pattern.
#[derive(Default)]
pub(super) struct Load {
    latencies_ms: Vec<f64>,
    duration_ms: f64,
    cpu_time: CpuTime,
}

#[derive(Default)]
struct CpuTime {
    leader_ms: f64,
    /// The sum for both followers.
    followers_ms: f64,
}

impl Load {
    /// Sends requests from all `clients` at once. `processes` contains the nodes' process IDs,
    /// leader first, or is empty if they are unknown.
    pub(super) async fn measure(
        &mut self,
        clients: impl IntoIterator<Item = impl Client>,
        processes: &[u32],
    ) -> Result<(), Error> {
        let before = read_cpu_time(processes)?;

        let start = Instant::now();
        let clients = clients.into_iter().map(|client| send(client, start));
        self.latencies_ms
            .extend(try_join_all(clients).await?.concat());
        self.duration_ms += elapsed_ms(start);

        let after = read_cpu_time(processes)?;
        self.cpu_time.leader_ms += after.leader_ms - before.leader_ms;
        self.cpu_time.followers_ms += after.followers_ms - before.followers_ms;
        Ok(())
    }

    pub(super) fn latency_ms(&self, percent: usize) -> f64 {
        percentile(&self.latencies_ms, percent)
    }

    /// Returns the number of signatures per second.
    pub(super) fn per_second(&self) -> f64 {
        self.count() / self.duration_ms * 1_000.0
    }

    /// Returns the CPU milliseconds per signature on the leader and on one follower, or NaN if
    /// unknown.
    pub(super) fn cpu_times(&self) -> [f64; 2] {
        let per_signature = |time: f64| {
            if time > 0.0 {
                time / self.count()
            } else {
                f64::NAN
            }
        };
        [self.cpu_time.leader_ms, self.cpu_time.followers_ms / 2.0].map(per_signature)
    }

    fn count(&self) -> f64 {
        f64::from(u32::try_from(self.latencies_ms.len()).unwrap_or(u32::MAX))
    }
}

/// Sends sequential requests until the measurement ends, and returns their latencies.
async fn send(mut client: impl Client, start: Instant) -> Result<Vec<f64>, Error> {
    let mut times = Vec::new();
    while start.elapsed() < MEASUREMENT_TIME {
        let request = client.prepare()?;
        let sent = Instant::now();
        client.send(&request).await?;
        times.push(elapsed_ms(sent));
    }
    Ok(times)
}

fn read_cpu_time(processes: &[u32]) -> Result<CpuTime, Error> {
    let mut time = CpuTime::default();
    for (index, pid) in processes.iter().enumerate() {
        let used_ms = cpu_time_ms(*pid)?;
        if index == 0 {
            time.leader_ms += used_ms;
        } else {
            time.followers_ms += used_ms;
        }
    }
    Ok(time)
}

pub(super) fn cpu_time_ms(pid: u32) -> Result<f64, Error> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name of the program, in parentheses, may contain spaces.
    let (_, fields) = stat.rsplit_once(')').ok_or("no process name")?;
    // These are `utime` and `stime`.
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks: u32 = ticks.map(str::parse::<u32>).sum::<Result<_, _>>()?;

    Ok(f64::from(ticks) * TICK_MS)
}
