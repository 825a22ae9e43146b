//! Writes `node.toml` for the nodes.

use std::path::Path;

use cli::dev::ports::Ports;
use raft_store::disk;

use super::error::ScenarioError;
use super::test_keys::BAKER;

/// Settings that a scenario adds to every `node.toml`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// Whether the nodes write no audit file.
    pub(crate) without_audit: bool,
    /// Lines before the first section.
    pub(crate) top: Vec<String>,
    /// Lines in the section `[times]`.
    pub(crate) times: Vec<String>,
    /// Whole sections.
    pub(crate) sections: Vec<String>,
}

/// Writes the configuration of a node. All nodes share one password file.
pub(crate) fn write(file: &Path, ports: Ports, settings: &Settings) -> Result<(), ScenarioError> {
    let Ports { signer, peers, ops } = ports;
    let lines = |lines: &[String]| lines.iter().map(|line| format!("{line}\n")).collect();
    let (top, times, sections): (String, String, String) =
        (lines(&settings.top), lines(&settings.times), lines(&settings.sections));
    let audit = if settings.without_audit { "" } else { "audit_file = \"audit.jsonl\"\n" };
    let text = format!(
        "# Written by `quorate-chaos run`; deploy/node.toml explains each line.\n\
         data_dir = \"data\"\n{audit}{top}\n\
         [peers]\nlisten = \"127.0.0.1:{peers}\"\n\n\
         [signer]\nlisten = \"127.0.0.1:{signer}\"\nbakers = [\"{BAKER}\"]\n\n\
         [ops]\nlisten = \"127.0.0.1:{ops}\"\n\n\
         [times]\n{times}\n{sections}\
         [[keystore]]\nbackend = \"file\"\npassword_file = \"../password\"\n"
    );
    disk::write_atomically(file, &[text.as_bytes()]).map_err(ScenarioError::file(file))
}
