//! Sets up the log, which goes to standard error through a bounded queue.
//!
//! The log never blocks signing: lines that do not fit into the queue are dropped.

mod queue;

use tracing::{Level, Metadata};
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt};

use self::queue::Writer;
use crate::config::{Log, LogFormat};

/// Modules that log every failed message or closed connection, and the level at which they do it.
/// That is many lines per second while a peer is down, and `PeerTable` already logs when the outage
/// starts and ends.
const NOISY_MODULES: [(&str, Level); 6] = [
    ("node::cluster::failover::leader_watch", Level::WARN),
    ("node::peers::accept", Level::INFO),
    ("openraft::core::heartbeat", Level::WARN),
    ("openraft::core::raft_core", Level::WARN),
    ("openraft::engine::handler", Level::WARN),
    ("openraft::replication", Level::WARN),
];

/// Returns whether to suppress an event from a noisy module. Debug logging brings these back.
fn is_noise(event: &Metadata<'_>, filter: &Targets) -> bool {
    let target = event.target();
    NOISY_MODULES
        .iter()
        .any(|(module, level)| target.starts_with(module) && event.level() == level)
        && !filter.would_enable(target, &Level::DEBUG)
}

/// Keeps openraft at `warn` under a default level of `info`, unless the filter mentions it. It
/// would otherwise log every step of every election, which floods the log while there is no quorum.
fn with_quiet_openraft(level: Targets) -> Targets {
    let is_named = level
        .iter()
        .any(|(target, _)| target.starts_with("openraft"));
    match level.default_level() {
        Some(LevelFilter::INFO) if !is_named => level.with_target("openraft", LevelFilter::WARN),
        Some(_) | None => level,
    }
}

/// Installs the global logger. Dropping the result flushes the log.
pub(crate) fn init(log: Log) -> std::io::Result<Writer> {
    let writer = Writer::start(std::io::stderr(), log.format)?;
    let lines = fmt::layer().with_writer(writer.queue()).with_ansi(false);
    let lines = match log.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };

    let level = with_quiet_openraft(log.targets());
    let wanted_level = level.clone();
    // Combined filters have a maximum level only if both have one. `TRACE` restricts nothing, but
    // preserves the maximum of `level`, which lets `tracing` skip disabled events cheaply.
    let is_wanted = filter_fn(move |event| !is_noise(event, &wanted_level))
        .with_max_level_hint(LevelFilter::TRACE);

    tracing_subscriber::registry()
        .with(lines.with_filter(level.and(is_wanted)))
        .try_init()
        .map_err(std::io::Error::other)?;
    Ok(writer)
}
