//! The settings that fault scenarios add to `node.toml`.

use cli::dev::process::NodeProcess;

use super::error::ScenarioError;
use super::machine::AUDIT_FILE;
use super::test_keys::BAKER_PUBLIC_KEY;

/// Settings that a scenario adds to every `node.toml`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) without_audit: bool,
    /// Extra lines with dotted keys, such as `times.heartbeat_ms = 50`.
    pub(crate) lines: Vec<String>,
}

/// Writes the configuration of a node that only accepts requests from the test bakers.
pub(crate) fn write(node: &NodeProcess, settings: &Settings) -> Result<(), ScenarioError> {
    let mut lines = settings.lines.clone();
    lines.push(format!("signer.bakers = [\"{BAKER_PUBLIC_KEY}\"]"));
    if !settings.without_audit {
        lines.push(format!("audit_file = \"{AUDIT_FILE}\""));
    }
    Ok(cli::dev::config::write(node, &lines.join("\n"), "")?)
}
