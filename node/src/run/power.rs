//! Monitors whether this machine is running on mains power or on battery.
//!
//! The only effect is that a leader on battery hands over to a node on mains power. A node never
//! shuts down because of its battery, so the cluster keeps its quorum for as long as possible
//! during an outage.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use rules::health::Power;
use tezos::user_input::trim;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::config::{PowerSource, Ups};
use crate::input;
use crate::metrics::{Faults, Metrics};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A status file contains a single word.
const FILE_BYTES_MAX: usize = 64;
const SYSFS_DIR: &str = "/sys/class/power_supply";

/// Polls `source` and publishes the result to `power`. Runs until aborted.
pub(super) async fn watch(
    source: PowerSource,
    power: watch::Sender<Power>,
    gauges: PowerGauges,
    faults: Faults,
) {
    let mut previous = None;
    let mut files = FileReader::default();
    loop {
        let reading = timeout(READ_TIMEOUT, read_source(&source, &mut files))
            .await
            .unwrap_or_else(|_elapsed| Err("timed out reading the power status".to_owned()));

        // Require two identical readings, so that a brief dip doesn't move the leadership.
        if previous.as_ref() == Some(&reading) {
            publish(&reading, &power, &gauges);
            faults.set_setting_error("power", reading.as_ref().err().cloned());
        }
        previous = Some(reading);
        sleep(POLL_INTERVAL).await;
    }
}

async fn read_source(source: &PowerSource, files: &mut FileReader) -> Result<Power, String> {
    match source {
        PowerSource::Ups(ups) => query_ups(ups)
            .await
            .map_err(|error| format!("the UPS {}@{}: {error}", ups.name, ups.address)),
        PowerSource::System | PowerSource::File(_) => files.read(source).await,
    }
}

fn publish(reading: &Result<Power, String>, power: &watch::Sender<Power>, gauges: &PowerGauges) {
    let previous = *power.borrow();
    let supply = match (reading, previous) {
        (Ok(supply), _) => *supply,
        // An outage can take down the UPS monitor too, so assume that we're still on battery.
        (Err(_), Power::Battery | Power::LowBattery) => previous,
        (Err(_), Power::Mains | Power::Unknown) => Power::Unknown,
    };

    gauges.set(supply, reading.is_err() || supply == Power::Unknown);
    if reading.is_ok() && supply != previous {
        tracing::warn!(?supply, "the power supply has changed");
    }
    power.send_replace(supply);
}

/// The power metrics, which exist only if `power` is configured.
#[derive(Clone, Debug, Default)]
pub(super) struct PowerGauges {
    on_battery: Gauge,
    unknown: Gauge,
}

impl PowerGauges {
    pub(super) fn new(metrics: &Metrics) -> Self {
        let gauges = Self::default();
        gauges.set(Power::Unknown, true);

        let help = "1 if the machine is running on battery";
        metrics.register_one("power_on_battery", help, &gauges.on_battery);
        let help = "1 if the power status cannot be determined from the source in `power`";
        metrics.register_one("power_unknown", help, &gauges.unknown);
        gauges
    }

    fn set(&self, supply: Power, is_unknown: bool) {
        let on_battery = matches!(supply, Power::Battery | Power::LowBattery);
        self.on_battery.set(on_battery.into());
        self.unknown.set(is_unknown.into());
    }
}

/// Reads files on a dedicated thread, with at most one read outstanding. A read can hang forever,
/// for example on a network share, so retries must not exhaust the blocking pool that signing
/// needs.
#[derive(Debug, Default)]
struct FileReader {
    pending: Option<oneshot::Receiver<Result<Power, String>>>,
}

impl FileReader {
    async fn read(&mut self, source: &PowerSource) -> Result<Power, String> {
        let pending = match &mut self.pending {
            Some(pending) => pending,
            None => {
                let (sender, receiver) = oneshot::channel();
                let source = source.clone();
                thread::Builder::new()
                    .name("power".to_owned())
                    .spawn(move || drop(sender.send(read_files(&source))))
                    .map_err(|error| {
                        format!("cannot start a thread to read the power status: {error}")
                    })?;
                self.pending.insert(receiver)
            }
        };

        // If the caller times out here, the next call resumes waiting for the same read.
        let result = pending.await;
        self.pending = None;
        result.unwrap_or_else(|_panic| Err("cannot read the power status".to_owned()))
    }
}

fn read_files(source: &PowerSource) -> Result<Power, String> {
    let PowerSource::File(path) = source else {
        return read_supplies(Path::new(SYSFS_DIR));
    };

    let text = input::read_text_file(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    match trim(&text).to_lowercase().as_str() {
        "mains" => Ok(Power::Mains),
        "battery" => Ok(Power::Battery),
        "low" => Ok(Power::LowBattery),
        "unknown" => Ok(Power::Unknown),
        // Don't quote the content, in case the setting points to a password file by mistake.
        _ => Err(format!(
            "{} has unexpected content; it must contain mains, battery, low or unknown",
            path.display()
        )),
    }
}

/// Asks `upsd` for the status of a UPS.
async fn query_ups(ups: &Ups) -> Result<Power, String> {
    let response = async {
        let mut stream = TcpStream::connect(&ups.address).await?;
        let request = format!("GET VAR {} ups.status\n", ups.name);
        stream.write_all(request.as_bytes()).await?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).await?;
        Ok::<_, std::io::Error>(line)
    };
    let response = response.await.map_err(|error| error.to_string())?;

    // A successful response looks like `VAR ups ups.status "OL CHRG"`.
    match response.split('"').nth(1) {
        Some(status) if response.starts_with("VAR ") => parse_ups_status(status),
        _ => Err(response.trim().to_owned()),
    }
}

/// Interprets NUT's status flags: `OL` (on line), `OB` (on battery), `LB` (low battery) and `FSD`
/// (forced shutdown). An ambiguous status never counts as mains power.
fn parse_ups_status(status: &str) -> Result<Power, String> {
    let has = |word| status.split_whitespace().any(|other| other == word);
    if has("OB") && (has("LB") || has("FSD")) {
        Ok(Power::LowBattery)
    } else if has("OB") {
        Ok(Power::Battery)
    } else if (has("OL") || has("BYPASS")) && !has("FSD") && !has("OFF") {
        Ok(Power::Mains)
    } else {
        Err(format!("unexpected status {status:?}"))
    }
}

/// Reads the power supplies in a directory like `/sys/class/power_supply`.
fn read_supplies(dir: &Path) -> Result<Power, String> {
    let unreadable = |error| format!("{}: {error}", dir.display());
    let mut found = Err(format!("{} has no mains supply", dir.display()));
    for supply in fs::read_dir(dir).map_err(unreadable)? {
        let path = supply.map_err(unreadable)?.path();
        let read = |name: &str| {
            let text = fs::read_to_string(path.join(name));
            text.unwrap_or_default().trim().to_owned()
        };

        // Skip the batteries of peripherals, such as a mouse.
        if read("scope") == "Device" {
            continue;
        }
        match (read("type").as_str(), read("online").as_str()) {
            ("Mains" | "UPS", "1") => return Ok(Power::Mains),
            ("Mains" | "UPS", "0") if found.is_err() => found = Ok(Power::Battery),
            ("Battery", _) if read("capacity_level") == "Critical" => {
                found = Ok(Power::LowBattery);
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ups_counts_as_mains_only_if_it_says_so() {
        for (status, expected) in [
            ("OL", Some(Power::Mains)),
            ("OL CHRG", Some(Power::Mains)),
            ("BYPASS", Some(Power::Mains)),
            ("OB DISCHRG", Some(Power::Battery)),
            ("CAL OB", Some(Power::Battery)),
            ("OB LB", Some(Power::LowBattery)),
            ("FSD OB", Some(Power::LowBattery)),
            ("FSD OL", None),
            ("OFF", None),
            ("", None),
            ("OLD", None),
        ] {
            assert_eq!(parse_ups_status(status).ok(), expected, "{status}");
        }
    }

    /// Nothing ever writes to this pipe.
    #[tokio::test]
    async fn a_read_that_hangs_uses_one_thread() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
        let threads = || {
            fs::read_dir("/proc/self/task").unwrap().filter_map(|task| {
                let name = fs::read_to_string(task.ok()?.path().join("comm")).ok()?;
                (name.trim() == "power").then_some(())
            })
        };
        let mut files = FileReader::default();
        let source = PowerSource::File(pipe.clone());

        for _ in 0..5 {
            let read = timeout(Duration::from_millis(10), files.read(&source)).await;
            assert!(read.is_err(), "{read:?}");
        }

        // A thread gets its name only once it runs, which can take a while on a busy machine.
        let named = async {
            while threads().count() == 0 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(30), named).await.unwrap();
        assert_eq!(threads().count(), 1);

        // Opening and closing the write end lets the read finish.
        drop(fs::OpenOptions::new().write(true).open(pipe).unwrap());
        assert!(files.read(&source).await.is_err());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "test files needn't be durable")]
    fn linux_supplies_are_mains_battery_or_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let write = |supply: &str, values: &[(&str, &str)]| {
            let supply = dir.path().join(supply);
            fs::create_dir_all(&supply).unwrap();
            for (name, value) in values {
                fs::write(supply.join(name), format!("{value}\n")).unwrap();
            }
        };
        assert!(read_supplies(dir.path()).is_err());

        write(
            "mouse",
            &[
                ("type", "Battery"),
                ("scope", "Device"),
                ("capacity_level", "Critical"),
            ],
        );
        assert!(read_supplies(dir.path()).is_err());

        write("AC", &[("type", "Mains"), ("online", "1")]);
        write("BAT0", &[("type", "Battery"), ("capacity_level", "Normal")]);
        assert_eq!(read_supplies(dir.path()), Ok(Power::Mains));

        write("AC", &[("online", "0")]);
        assert_eq!(read_supplies(dir.path()), Ok(Power::Battery));

        write("BAT0", &[("capacity_level", "Critical")]);
        assert_eq!(read_supplies(dir.path()), Ok(Power::LowBattery));
    }
}
