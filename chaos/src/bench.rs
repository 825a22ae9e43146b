//! The command `quorate-chaos bench`: measures how fast three real nodes sign, compared with this
//! machine's lower bound and with etcd, and what they cost per day.

mod burst;
mod cluster;
mod connection;
mod counters;
mod disks;
mod etcd;
mod failover;
mod footprint;
mod load;
mod lower_bound;
mod signing;
mod table;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs};

use tempfile::TempDir;
use tezos::Curve;

use crate::real::{distance, levels, network};
use crate::results::results_dir;
use crate::screen;
use cluster::{Build, FILE, Setup};
pub use connection::Signer;

/// The options of `quorate-chaos bench`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Executable to benchmark [default: `quorate` in the same directory as this program]
    #[arg(long, value_name = "FILE")]
    pub quorate: Option<PathBuf>,
    /// Compare with another build of Quorate, alternating between them. Can be repeated
    #[arg(long, value_name = "FILE")]
    pub compare: Vec<PathBuf>,
    /// Compare with another signer, given as `http://HOST:PORT/tz1...`
    ///
    /// Use a test key that can sign attestations for any chain. Each run leaves 64 new watermarks
    /// in that signer.
    #[arg(long, value_name = "URL")]
    pub against: Option<Signer>,
    /// Measure only tz1 keys in files, and skip failover and the daily footprint
    #[arg(long)]
    pub quick: bool,
    /// Number of rounds, each of which takes every measurement once
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub rounds: usize,
    /// Number of times to measure each kind of failover [default: 20; 0 with --quick]
    #[arg(long, value_name = "N")]
    pub failovers: Option<usize>,
    /// Number of times to measure each fault through HAProxy, as a baker sees it, on a LAN and at
    /// 300 ms. Needs root [default: 5; 0 with --quick]
    #[arg(long, value_name = "N")]
    pub trials: Option<usize>,
    /// Measure a burst of votes with each of these numbers of tz4 keys. Needs HAProxy [default:
    /// 200,1000; none with --quick]
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(2..=1024))]
    pub burst: Vec<u16>,
    /// Repeat each burst with every node limited to each of these percentages of one core. Needs root
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', requires = "burst", value_parser = clap::value_parser!(u32).range(1..))]
    pub cpu_limit: Vec<u32>,
    /// Measure the daily footprint over this many 6-second levels, idle and baking [default: 10; 0
    /// with --quick]
    #[arg(long, value_name = "N")]
    pub footprint_levels: Option<usize>,
    /// Give each node its own journaled ext4 file system on a loop device. Needs root
    #[arg(long)]
    pub ext4: bool,
    /// Enroll this many additional keys before measuring
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub keys: usize,
    /// Sign until the Raft log reaches this index before measuring
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub entries: u64,
    /// Measure the effect of network latency instead, at round-trip times such as `0,40,120`. Needs
    /// root and HAProxy
    #[arg(long, value_name = "MS", value_delimiter = ',', conflicts_with_all = ["against", "burst", "quick", "failovers", "footprint_levels", "ext4", "keys", "entries"])]
    pub round_trip: Vec<u64>,
    /// Packet loss in each direction, for round-trip times above 0
    #[arg(
        long,
        value_name = "PERCENT",
        default_value_t = 0.0,
        requires = "round_trip"
    )]
    pub loss: f64,
}

/// Any error ends the benchmark.
type Error = Box<dyn std::error::Error>;

/// Runs the benchmark. Call it on the main thread, because the kernel kills the nodes when the
/// thread that started them exits.
pub fn run(args: &Args) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = runtime
        .map_err(Error::from)
        .and_then(|runtime| runtime.block_on(measure(args)));

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            screen::error(error.as_ref());
            ExitCode::FAILURE
        }
    }
}

async fn measure(args: &Args) -> Result<(), Error> {
    if let Some(missing) = args.compare.iter().find(|path| !path.is_file()) {
        return Err(format!("{} is not a file", missing.display()).into());
    }

    measure_levels(args).await?;
    if !args.round_trip.is_empty() {
        return measure_distances(args).await;
    }

    if args.ext4 {
        disks::isolate_mounts()?;
    }
    if let Some(signer) = &args.against {
        signer.check().await?;
    }

    measure_bursts(args).await?;
    let etcd_version = etcd::installed_version().await?;
    let rows = signing::measure(args, etcd_version.as_deref()).await?;

    let mut failovers = Vec::new();
    let times = args.failovers.unwrap_or(if args.quick { 0 } else { 20 });
    if times > 0 {
        screen::note("measuring failovers");
        let setup = Setup {
            keystore: FILE,
            signatures: "auto",
            curves: &[Curve::Ed25519],
        };
        let mut builds = Build::start_all(args, setup).await?;
        failovers = failover::measure(&mut builds, times).await?;
    }

    let mut footprints = Vec::new();
    let levels = args
        .footprint_levels
        .unwrap_or(if args.quick { 0 } else { 10 });
    if levels > 0 {
        screen::note("measuring the daily footprint");
        footprints = footprint::measure(args, levels, etcd_version.as_deref()).await?;
    }

    table::print(&rows, &failovers, &footprints);
    Ok(())
}

impl Args {
    /// Returns each build, with a name for the other ones.
    fn programs(&self) -> std::io::Result<Vec<(PathBuf, String)>> {
        let others = self
            .compare
            .iter()
            .map(|path| (path.clone(), path.display().to_string()));
        Ok([(self.program()?, String::new())]
            .into_iter()
            .chain(others)
            .collect())
    }

    const fn loss_at(&self, round_trip_ms: u64) -> f64 {
        if round_trip_ms > 0 { self.loss } else { 0.0 }
    }

    fn program(&self) -> std::io::Result<PathBuf> {
        match &self.quorate {
            Some(path) => Ok(path.clone()),
            None => Ok(env::current_exe()?.with_file_name("quorate")),
        }
    }
}

async fn measure_levels(args: &Args) -> Result<(), Error> {
    let trials = args.trials.unwrap_or(if args.quick { 0 } else { 5 });
    if trials == 0 {
        return Ok(());
    }
    if let Some(missing) = network::NEEDS_WITH_FUSE
        .iter()
        .find_map(|need| need.missing())
    {
        screen::note(&format!("not measuring through HAProxy: {missing}"));
        return Ok(());
    }

    fs::create_dir_all(results_dir())?;
    screen::line(table::LEVELS_HEADER);
    let round_trips = match args.round_trip.as_slice() {
        [] => &[0, 300],
        round_trips => round_trips,
    };
    for &round_trip_ms in round_trips {
        for (program, name) in args.programs()? {
            let dir = TempDir::with_prefix_in("bench-", results_dir())?;
            let setup = levels::Setup {
                program: &program.canonicalize()?,
                directory: &dir.path().canonicalize()?,
                round_trip_ms,
                loss_percent: args.loss_at(round_trip_ms),
            };
            for situation in Box::pin(levels::measure(&setup, trials)).await? {
                screen::line(&table::situation(round_trip_ms, &situation, &name));
            }
        }
    }
    screen::line("");
    Ok(())
}

async fn measure_bursts(args: &Args) -> Result<(), Error> {
    let sizes = match args.burst.as_slice() {
        [] if args.quick => return Ok(()),
        [] => &[200, 1_000],
        sizes => sizes,
    };
    if !Path::new(burst::HAPROXY).exists() {
        screen::note("not measuring bursts: HAProxy is not installed");
        return Ok(());
    }

    screen::line(table::BURST_HEADER);
    for &keys in sizes {
        for (program, name) in args.programs()? {
            let mut benchmark = burst::Benchmark::start(&program, keys, args.ext4).await?;
            let limits = args.cpu_limit.iter().copied().map(Some);
            for cpu_percent in [None].into_iter().chain(limits) {
                screen::line(&table::burst(&benchmark.measure(cpu_percent).await?, &name));
            }
        }
    }
    screen::line("");
    Ok(())
}

async fn measure_distances(args: &Args) -> Result<(), Error> {
    fs::create_dir_all(results_dir())?;
    screen::line(table::DISTANCE_HEADER);

    for round_trip in &args.round_trip {
        for (program, name) in args.programs()? {
            let dir = TempDir::with_prefix_in("bench-", results_dir())?;
            let dir = dir.path().canonicalize()?;
            let program = program.canonicalize()?;

            let loss = args.loss_at(*round_trip);
            let times = distance::measure(&program, &dir.join("nodes"), *round_trip, loss).await?;
            screen::line(&table::distance(*round_trip, &times, &name));
        }
    }
    Ok(())
}

/// Runs a system tool, and includes its output in the error if it fails.
fn run_tool(command: &mut Command) -> Result<(), Error> {
    let output = command
        .output()
        .map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!(
            "{command:?} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )
        .into());
    }
    Ok(())
}

/// Returns the value that `percent` of the values do not exceed.
fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = sorted.len().saturating_mul(percent).div_ceil(100);
    sorted
        .get(rank.saturating_sub(1))
        .copied()
        .unwrap_or(f64::NAN)
}
