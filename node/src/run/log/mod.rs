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

/// Modules that log each message that fails and each connection that ends, at this level. That is many
/// lines a second while a peer is off. `PeerTable` logs one when it goes and one when it returns.
const NOISY_MODULES: [(&str, Level); 6] = [
    ("node::cluster::leader_watch", Level::WARN),
    ("node::peers::accept", Level::INFO),
    ("openraft::core::heartbeat", Level::WARN),
    ("openraft::core::raft_core", Level::WARN),
    ("openraft::engine::handler", Level::WARN),
    ("openraft::replication", Level::WARN),
];

/// Returns whether a line is about one message or connection. Such lines need level `debug`.
fn is_noise(line: &Metadata<'_>, level: &Targets) -> bool {
    let target = line.target();
    let mut modules = NOISY_MODULES.iter();
    modules.any(|(module, at)| target.starts_with(module) && line.level() == at)
        && !level.would_enable(target, &Level::DEBUG)
}

/// Leaves openraft at `warn` if the settings say only `info`. At `info`, it logs every step of an
/// election, which is many lines a second while there is no majority.
fn with_quiet_openraft(level: Targets) -> Targets {
    let is_named = level
        .iter()
        .any(|(target, _)| target.starts_with("openraft"));
    match level.default_level() {
        Some(LevelFilter::INFO) if !is_named => level.with_target("openraft", LevelFilter::WARN),
        Some(_) | None => level,
    }
}

/// Sets up logging for this process. Dropping the result writes the lines in the queue.
pub(crate) fn init(log: Log) -> std::io::Result<Writer> {
    let writer = Writer::start(std::io::stderr(), log.format == LogFormat::Json)?;
    let lines = fmt::layer().with_writer(writer.queue()).with_ansi(false);
    let lines = match log.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    let level = with_quiet_openraft(log.targets());
    let wanted_level = level.clone();
    let is_wanted = filter_fn(move |line| !is_noise(line, &wanted_level));
    // Without a hint, every line at level `trace` would reach the filter.
    let is_wanted = is_wanted.with_max_level_hint(LevelFilter::TRACE);
    tracing_subscriber::registry()
        .with(lines.with_filter(level.and(is_wanted)))
        .try_init()
        .map_err(std::io::Error::other)?;
    Ok(writer)
}
