//! The `[log]` table.

use serde::{Deserialize, Deserializer};
use tracing_subscriber::filter::{LevelFilter, Targets};

/// What to log to standard error, and how.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    pub format: LogFormat,
    /// The log filter. Default `info,openraft=warn`.
    ///
    /// Earlier versions started despite an invalid filter, so the node only reports the error and
    /// uses the default. `quorate config check` rejects it.
    #[serde(deserialize_with = "filter")]
    pub level: Result<Targets, String>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            format: LogFormat::Text,
            level: Ok(default_level()),
        }
    }
}

impl Log {
    /// Returns the configured filter, or the default if that is invalid.
    pub fn targets(&self) -> Targets {
        self.level
            .clone()
            .unwrap_or_else(|_invalid| default_level())
    }
}

fn default_level() -> Targets {
    let level = Targets::new().with_default(LevelFilter::INFO);
    // At level info, openraft logs every step of an election.
    level.with_target("openraft", LevelFilter::WARN)
}

/// The crates that a filter can name without a level, which enables all of their events.
const KNOWN_CRATES: [&str; 6] = ["client", "hsm", "node", "openraft", "raft_store", "tezos"];

fn filter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Result<Targets, String>, D::Error> {
    let text = String::deserialize(deserializer)?;
    Ok(parse_filter(&text).ok_or_else(|| {
        format!(
            "{text:?} is not a log level; use \"error\", \"warn\", \"info\", \"debug\" or \
             \"info,node::sign=debug\""
        )
    }))
}

/// Parses a filter such as `info,node::sign=debug`.
///
/// We validate each directive first, because [`Targets`] would take a misspelled level for a module
/// name and silently disable all other logging.
fn parse_filter(text: &str) -> Option<Targets> {
    let directives = text
        .split(',')
        .map(|directive| normalize_directive(directive.trim()))
        .collect::<Option<Vec<_>>>()?;
    let targets: Targets = directives.join(",").parse().ok()?;

    // Modules that the filter doesn't mention should still log their warnings.
    if targets.default_level().is_none() {
        return Some(targets.with_default(LevelFilter::WARN));
    }
    Some(targets)
}

/// Accepts `module=level`, `level` or a known module.
fn normalize_directive(directive: &str) -> Option<String> {
    if let Some((module, level)) = directive.split_once('=') {
        let module = module.trim();
        if !is_module_path(module) {
            return None;
        }
        return Some(format!("{module}={}", normalize_level(level.trim())?));
    }

    let crate_name = directive.split("::").next()?;
    if KNOWN_CRATES.contains(&crate_name) && is_module_path(directive) {
        return Some(directive.to_owned());
    }
    normalize_level(directive)
}

fn normalize_level(word: &str) -> Option<String> {
    match word.to_lowercase().as_str() {
        // This would parse as "error".
        "" => None,
        "warning" => Some("warn".to_owned()),
        "err" => Some("error".to_owned()),
        level if level.parse::<LevelFilter>().is_ok() => Some(level.to_owned()),
        _ => None,
    }
}

fn is_module_path(name: &str) -> bool {
    !name.is_empty()
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | ':'))
}
