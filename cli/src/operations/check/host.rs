//! Finds out whether this host runs a node, is a baker host, or both.

use status::Severity;

use super::finding::{Finding, LocalCode};
use crate::baker_host::connection::Connection;
use crate::baker_host::slot::ConnectionSlot;
use crate::local::machine::Machine;

#[derive(Default)]
pub(crate) struct Host {
    /// Also true if `--config` names a missing file for no apparent reason, so that a typo is
    /// reported.
    pub(crate) expects_node: bool,
    pub(crate) connections: Vec<Connection>,
    /// One finding for each [connection](Connection) whose files can't be read.
    pub(crate) unreadable: Vec<Finding>,
    /// The errors for configurations that version 0.7.0 wrote and the operator has since changed
    /// beyond what we understand.
    pub(crate) unrecognized: Vec<String>,
}

impl Host {
    pub(crate) fn inspect(machine: &Machine) -> Self {
        let mut host = Self::default();
        for slot in ConnectionSlot::used(machine) {
            match Connection::load(&slot) {
                Ok(Some(connection)) => host.connections.push(connection),
                Err(error) if slot.record_file().exists() => host.unreadable.push(Finding::new(
                    LocalCode::ConnectionUnreadable,
                    Severity::Soon,
                    error.to_string(),
                )),
                Err(error) if slot.has_our_config() => host.unrecognized.push(error.to_string()),
                // The operator's own configuration can have the same name as ours.
                Ok(None) | Err(_) => {}
            }
        }

        let is_config_missing = machine.config_file.try_exists().is_ok_and(|exists| !exists);
        let is_config_optional = machine.uses_standard_paths() || host.is_baker_host();
        host.expects_node = !(is_config_missing && is_config_optional);
        host
    }

    pub(crate) const fn is_baker_host(&self) -> bool {
        !self.connections.is_empty() || !self.unreadable.is_empty()
    }
}
