//! The command `quorate-chaos bench`: measures how fast three real nodes sign, compared with this
//! machine's lower bound, and what they cost per day.

mod connection;
mod counters;
mod disks;
mod failover;
mod footprint;
mod load;
mod lower_bound;
mod table;

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::{env, fs};

use cli::dev::cluster::Cluster;
use cli::dev::config::Plan;
use tempfile::TempDir;
use tezos::{Curve, PublicKey, SecretKey};

use crate::real::distance;
use crate::real::test_keys::TestKey;
use crate::results::results_dir;
use crate::screen;
pub use connection::Signer;
use disks::Disks;
use load::Load;
use lower_bound::LowerBound;

/// The options of `quorate-chaos bench`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// The program to measure [default: `quorate` beside this program]
    #[arg(long, value_name = "FILE")]
    pub quorate: Option<PathBuf>,
    /// Another build of Quorate, to measure in turns with it. Repeat it for more builds
    #[arg(long, value_name = "FILE")]
    pub compare: Vec<PathBuf>,
    /// Another signer and a test key in it, as for octez: `http://HOST:PORT/tz1...`. It is measured in turns
    /// with the same client, and must sign attestations for any chain. It keeps 64 watermarks of each run
    #[arg(long, value_name = "URL")]
    pub against: Option<Signer>,
    /// Measure only tz1 keys in files, and skip failover and the daily footprint
    #[arg(long)]
    pub quick: bool,
    /// How often each figure is measured. Between two times, all others are measured
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub rounds: usize,
    /// How often a node ends in each way [default: 20; 0 with --quick]
    #[arg(long, value_name = "N")]
    pub failovers: Option<usize>,
    /// Measure the daily footprint over this many 6-second levels, idle and baking [default: 10; 0 with --quick]
    #[arg(long, value_name = "N")]
    pub footprint_levels: Option<usize>,
    /// Give each node its own journaled ext4 file system on a loop device. Needs root
    #[arg(long)]
    pub ext4: bool,
    /// Before that, enroll this number of other keys
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub keys: usize,
    /// Before that, sign until the log has had this number of entries
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub entries: u64,
    /// Instead, measure nodes in network namespaces that are this far apart, such as `0,40,120,200,300`. Needs root and HAProxy
    #[arg(long, value_name = "MS", value_delimiter = ',', conflicts_with_all = ["against", "quick", "failovers", "footprint_levels", "ext4", "keys", "entries"])]
    pub round_trip: Vec<u64>,
    /// With a round trip above 0, lose this part of the packets in each direction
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

/// What is measured with one cluster: the name of its keystore, and its mode of signatures.
const CLUSTERS: [(&str, &str); 6] = [
    ("file", "auto"),
    ("file", "deterministic"),
    ("file", "recorded"),
    (BAKERS[0], "deterministic"),
    (SHARE, "deterministic"),
    ("SoftHSM", "recorded"),
];

/// The keystore in the row of a key that no node has.
const SHARE: &str = "share";
const SHARE_SETTINGS: &str =
    "signer.bakers = [\"edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav\"]";

/// The keystores in the rows of a key in a file, with signed requests.
const BAKERS: [&str; 2] = ["1 baker", "2 bakers"];

/// The keystore in the row of another signer.
const OTHER: &str = "other";

/// The figures of one key in one signer.
struct Row {
    /// The other build or signer, if this is not the program to measure.
    other: Option<String>,
    keystore: &'static str,
    signatures: &'static str,
    curve: Curve,
    lower_bound: LowerBound,
    /// One request after another to the leader and to a follower, then 16 and 64 connections to the
    /// leader.
    loads: [Load; 4],
}

/// Three running nodes of one build.
struct Build {
    /// Its path, if this is not the program to measure.
    other: Option<String>,
    keystore: &'static str,
    /// The number of bakers that sign their requests.
    bakers: usize,
    cluster: Cluster,
    keys: Vec<PublicKey>,
    disks: Disks,
}

/// Runs the benchmark. Call it on the main thread: the kernel ends the nodes with the thread that
/// started them.
#[must_use]
pub fn run(args: &Args) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime
        .map_err(Error::from)
        .and_then(|runtime| runtime.block_on(measure(args)))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            screen::error(error.as_ref());
            ExitCode::FAILURE
        }
    }
}

async fn measure(args: &Args) -> Result<(), Error> {
    if let Some(missing) = args.compare.iter().find(|path| !path.is_file()) {
        return Err(format!("{} is no program", missing.display()).into());
    }
    if !args.round_trip.is_empty() {
        return measure_distances(args).await;
    }
    if args.ext4 {
        disks::isolate_mounts()?;
    }
    if let Some(signer) = &args.against {
        signer.check().await?;
    }
    let mut rows = Vec::new();
    for (keystore, signatures) in CLUSTERS {
        if args.quick && !["file", BAKERS[0]].contains(&keystore) {
            continue;
        }
        screen::note(&format!(
            "measuring {signatures} signatures, keystore: {keystore}"
        ));
        let curves = match (keystore, args.quick || keystore == BAKERS[0]) {
            (SHARE, _) => &[],
            (_, true) => [Curve::Ed25519].as_slice(),
            (_, false) => Curve::ALL,
        };
        let builds = match start(args, curves, (keystore, signatures)).await {
            Err(error) if keystore == "SoftHSM" => {
                screen::note(&format!("skipped: {error}"));
                continue;
            }
            started => started?,
        };
        // Beside the first cluster only.
        let against = args.against.as_ref().filter(|_| rows.is_empty());
        rows.extend(measure_keys(args, &builds, against, signatures).await?);
    }
    let mut failovers = Vec::new();
    let times = args.failovers.unwrap_or(if args.quick { 0 } else { 20 });
    if times > 0 {
        screen::note("measuring failovers");
        let mut builds = start(args, &[Curve::Ed25519], ("file", "deterministic")).await?;
        failovers = failover::measure(&mut builds, times).await?;
    }
    let mut footprints = Vec::new();
    let levels = args
        .footprint_levels
        .unwrap_or(if args.quick { 0 } else { 10 });
    if levels > 0 {
        screen::note("measuring the daily footprint");
        footprints = footprint::measure(args, levels).await?;
    }
    table::print(&rows, &failovers, &footprints);
    Ok(())
}

impl Args {
    fn program(&self) -> std::io::Result<PathBuf> {
        let beside = || Ok(env::current_exe()?.with_file_name("quorate"));
        self.quorate.clone().map_or_else(beside, Ok)
    }
}

async fn measure_distances(args: &Args) -> Result<(), Error> {
    fs::create_dir_all(results_dir())?;
    screen::line(table::DISTANCE_HEADER);
    for round_trip in &args.round_trip {
        let others = args
            .compare
            .iter()
            .map(|path| (path.clone(), path.display().to_string()));
        for (program, name) in [(args.program()?, String::new())].into_iter().chain(others) {
            let dir = TempDir::with_prefix_in("bench-", results_dir())?;
            let (program, dir) = (program.canonicalize()?, dir.path().canonicalize()?);
            let loss = if *round_trip > 0 { args.loss } else { 0.0 };
            let times = distance::measure(&program, &dir.join("nodes"), *round_trip, loss).await?;
            screen::line(&table::distance(*round_trip, &times, &name));
        }
    }
    Ok(())
}

/// Starts a cluster of each build.
async fn start(
    args: &Args,
    curves: &[Curve],
    (keystore, signatures): (&'static str, &'static str),
) -> Result<Vec<Build>, Error> {
    let own = args.program()?;
    let others = args
        .compare
        .iter()
        .filter(|_| keystore != SHARE && signatures != "auto") // earlier versions have neither
        .map(|path| (path, Some(path.display().to_string()), keystore));
    let second = (keystore == BAKERS[0]).then_some((&own, None, BAKERS[1]));
    let mut builds = Vec::new();
    for (program, other, keystore) in [(&own, None, keystore)]
        .into_iter()
        .chain(second)
        .chain(others)
    {
        let disks = Disks::create(args.ext4)?;
        let found = program.canonicalize();
        let plan = Plan {
            dir: disks.path().to_owned(),
            program: found.map_err(|error| format!("{}: {error}", program.display()))?,
            signer_port: 0,
            curves: curves.to_vec(),
            signatures,
            tokens: if keystore == "SoftHSM" {
                vec![1, 2, 3]
            } else {
                Vec::new()
            },
            settings: if keystore == SHARE {
                SHARE_SETTINGS
            } else {
                "times.drain_wait_ms = 1"
            },
        };
        let mut cluster = Cluster::create(&plan).await?;
        cluster.start().await?;
        let mut keys = cluster.keys().to_vec();
        match keystore {
            SHARE => {
                let password = fs::read_to_string(disks.path().join("password"))?;
                keys.push(add_key(&cluster, TestKey::shared("consensus", password.trim())?).await?);
            }
            _ => prepare(&cluster, args).await?,
        }
        let bakers = (1..)
            .zip(BAKERS)
            .find_map(|(count, name)| (name == keystore).then_some(count));
        if let (Some(count), Some(key), Some(node)) =
            (bakers, keys.first(), cluster.nodes().first())
        {
            let options = connection::AUTHORIZED_KEYS
                .iter()
                .take(count)
                .map(|it| format!(" --authorized-key {}", it.public_key()));
            let line = format!(
                "key edit {} --yes{}",
                key.hash(),
                Vec::from_iter(options).concat()
            );
            node.run(&Vec::from_iter(line.split(' '))).await?;
        }
        let bakers = bakers.unwrap_or_else(|| usize::from(keystore == SHARE));
        builds.push(Build {
            keys,
            other,
            keystore,
            bakers,
            cluster,
            disks,
        });
    }
    Ok(builds)
}

/// Gives each node its key file or share, and enrolls the key with the default policy.
async fn add_key(cluster: &Cluster, key: TestKey) -> Result<PublicKey, Error> {
    for node in cluster.nodes() {
        key.write(node.id(), &node.data_dir().join("keys"))?;
        node.run(&["key", "reload"]).await?;
    }
    let text = key.public_key.to_string();
    let node = cluster.nodes().first().ok_or("there is no node")?;
    node.run(&["key", "enroll", &text, "--any-chain-from", "0", "--yes"])
        .await?;
    Ok(key.public_key)
}

/// Gives the cluster the keys and the history that the arguments ask for.
async fn prepare(cluster: &Cluster, args: &Args) -> Result<(), Error> {
    let leader = cluster.leader().await?;
    let node = cluster
        .nodes()
        .iter()
        .find(|node| node.id() == leader)
        .ok_or("there is no leader")?;
    for _ in 0..args.keys {
        let key = SecretKey::generate(Curve::Ed25519)?
            .public_key()
            .to_string();
        let enroll = ["key", "enroll", &key, "--any-chain-from", "1", "--yes"];
        node.run(&enroll).await?;
    }
    let key = cluster.keys().first().ok_or("there is no key")?;
    let entries = || async {
        let status = cluster.status(leader).await?;
        let own = status
            .facts
            .nodes
            .into_iter()
            .find(|node| node.id == leader);
        Ok::<_, Error>(own.and_then(|own| own.applied).unwrap_or_default())
    };
    while entries().await? < args.entries {
        let signer = Signer::of(cluster, leader, key.hash())?;
        Load::default().measure(&signer, 64, &[]).await?;
    }
    Ok(())
}

async fn measure_keys(
    args: &Args,
    builds: &[Build],
    against: Option<&Signer>,
    signatures: &'static str,
) -> Result<Vec<Row>, Error> {
    let dir = builds.first().ok_or("there is no build")?.disks.node_dir(1);
    let row = |other, (keystore, signatures), curve| {
        Ok::<_, Error>(Row {
            other,
            keystore,
            signatures,
            curve,
            lower_bound: LowerBound::new(curve)?,
            loads: Default::default(),
        })
    };
    let mut rows = Vec::new();
    for build in builds {
        for key in &build.keys {
            let row = row(
                build.other.clone(),
                (build.keystore, signatures),
                key.curve(),
            )?;
            rows.push((row, key.hash(), Some(build)));
        }
    }
    if let Some(signer) = against {
        let row = row(Some(signer.to_string()), (OTHER, ""), signer.key.curve())?;
        rows.push((row, signer.key, None));
    }
    for _ in 0..args.rounds {
        for (row, key, build) in &mut rows {
            row.lower_bound.measure(&dir)?;
            let (to_leader, to_follower, processes) = match build {
                Some(Build {
                    cluster, bakers, ..
                }) => {
                    let leader = cluster.leader().await?;
                    let follower = if leader == 1 { 2 } else { 1 };
                    let mut nodes: Vec<_> = cluster.nodes().iter().collect();
                    nodes.sort_by_key(|node| node.id() != leader);
                    let processes = nodes.iter().filter_map(|node| node.pid()).collect();
                    let [leader, follower] = [leader, follower].map(|id| {
                        Signer::of(cluster, id, *key).map(|signer| signer.with_bakers(*bakers))
                    });
                    (Some(leader?), Some(follower?), processes)
                }
                None => (against.cloned(), None, Vec::new()),
            };
            let ways = [
                (&to_leader, 1),
                (&to_follower, 1),
                (&to_leader, 16),
                (&to_leader, 64),
            ];
            for (load, (signer, connections)) in row.loads.iter_mut().zip(ways) {
                if let Some(signer) = signer {
                    load.measure(signer, connections, &processes).await?;
                }
            }
        }
        // So that no signer is always measured after the same one.
        rows.reverse();
    }
    let mut rows: Vec<Row> = rows.into_iter().map(|(row, ..)| row).collect();
    rows.sort_by_key(|row| (row.curve, row.keystore, row.other.clone()));
    Ok(rows)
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
