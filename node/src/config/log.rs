//! The log settings, `[log]`.

use serde::{Deserialize, Deserializer};
use tracing_subscriber::filter::{LevelFilter, Targets};

/// What to log to standard error, and how.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// Text or JSON.
    pub format: LogFormat,
    /// What to log. Default `info,openraft=warn`. Earlier versions started with a wrong text, so only
    /// `quorate config check` refuses it. The node reports it, and uses the default.
    #[serde(deserialize_with = "filter")]
    pub level: Result<Targets, String>,
}

/// The format of the log.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people. The default.
    Text,
    /// For machines.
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
    /// Returns what to log.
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

/// The modules whose names may stand alone, which logs everything in them.
const KNOWN_CRATES: [&str; 6] = ["client", "hsm", "node", "openraft", "raft_store", "tezos"];

/// Reads a level such as `info`, or levels of modules. [`Targets`] takes an unknown word for a module, and
/// then logs nothing else.
fn filter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Result<Targets, String>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let level = |word: &str| match word.to_lowercase().as_str() {
        // This would parse as "error".
        "" => None,
        "warning" => Some("warn".to_owned()),
        "err" => Some("error".to_owned()),
        level => level.parse::<LevelFilter>().ok().map(|_| level.to_owned()),
    };
    let is_module = |name: &str| {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
        !name.is_empty() && name.chars().all(plain)
    };
    let part = |part: &str| match part.split_once('=') {
        Some((module, word)) => {
            let module = Some(module.trim()).filter(|module| is_module(module))?;
            Some(format!("{module}={}", level(word.trim())?))
        }
        None => level(part).or_else(|| {
            let name = part.split("::").next()?;
            (KNOWN_CRATES.contains(&name) && is_module(part)).then(|| part.to_owned())
        }),
    };
    let parts: Option<Vec<String>> = text.split(',').map(str::trim).map(part).collect();
    let filter = parts.and_then(|parts| parts.join(",").parse::<Targets>().ok());
    // Modules that are not named still log their warnings.
    let filter = filter.map(|filter| match filter.default_level() {
        Some(_) => filter,
        None => filter.with_default(LevelFilter::WARN),
    });
    Ok(filter.ok_or_else(|| {
        format!(
            "{text:?} is not a log level; write \"error\", \"warn\", \"info\", \"debug\" or \
             \"info,node::sign=debug\""
        )
    }))
}
