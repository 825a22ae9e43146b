//! Judges what a systemd unit is for, by its name, command line and start script.

use super::program::Program;
use crate::local::shell_command::Inspection;
use crate::local::systemd::Unit;

/// The names of the units whose command lines are worth inspecting.
pub(super) const UNIT_PATTERNS: [&str; 6] = [
    "*bake*",
    "*signer*",
    "*signatory*",
    "*tezsign*",
    "*octez*",
    "*tezos*",
];

/// Regular expressions for the lines of a script that start these programs.
pub(super) const BAKER_PATTERN: &str = "run with local node|run remotely";
pub(in crate::local) const SIGNER_PATTERN: &str = "launch .*signer|signatory.* serve|tezsign.* run";

/// Returns whether a unit exists to run Tezos software. Others, such as `rc-local.service`, can do
/// anything when they stop or start, so we only report on them.
pub(crate) fn is_dedicated(unit: &Unit) -> Inspection<bool> {
    let has_likely_name = UNIT_PATTERNS
        .iter()
        .any(|pattern| unit.name.contains(pattern.trim_matches('*')));
    Ok(has_likely_name || Program::from_unit(unit)?.is_some())
}

/// Returns whether a unit's command line or start script visibly runs a baker.
pub(in crate::local) fn starts_baker(unit: &Unit) -> Inspection<bool> {
    let exec_start = unit.property("ExecStart")?;
    let is_in_command = BAKER_PATTERN
        .split('|')
        .any(|command| exec_start.contains(command));
    Ok(is_in_command || unit.locate_in_script(BAKER_PATTERN)?.is_some())
}

/// Returns whether a unit's script searches for a baker's process, as a watchdog does.
pub(super) fn watches_baker(unit: &Unit) -> Inspection<bool> {
    Ok(unit
        .locate_in_script(&format!("grep [^;&|]*({BAKER_PATTERN})"))?
        .is_some())
}

/// Returns whether a unit's name or start script shows that it runs a signer.
pub(super) fn starts_signer(unit: &Unit) -> Inspection<bool> {
    Ok(unit.name.contains("octez-signer") || unit.locate_in_script(SIGNER_PATTERN)?.is_some())
}

/// Returns false if a unit is named after another daemon.
pub(super) fn could_be_baker(unit: &Unit) -> bool {
    let is_other_daemon = ["node", "accuser", "sign"]
        .iter()
        .any(|daemon| unit.name.contains(daemon));
    unit.name.contains("baker") || !is_other_daemon
}
