//! Points out the files of a load balancer that lack this version's settings.
//!
//! Such a load balancer still works, so these findings are hints and never fail the check.

use node::facts::Roster;
use status::Severity;

use super::finding::{Finding, LocalCode};
use crate::baker_host::connection::Connection;
use crate::baker_host::generated::GeneratedConfig;
use crate::baker_host::haproxy_unit::{self, UnitState};
use crate::baker_host::services;
use crate::baker_host::slot::{ConnectionSlot, unit_file};
use crate::local::machine::Machine;

pub(super) fn hints(machine: &Machine, connection: &Connection, roster: &Roster) -> Vec<Finding> {
    let mut hints = Vec::from_iter(config_hint(machine, connection, roster));
    if services::uses_systemd(machine) {
        hints.extend(unit_hint(&connection.slot));
    }
    hints
}

fn config_hint(machine: &Machine, connection: &Connection, roster: &Roster) -> Option<Finding> {
    let config = connection.config.as_ref()?;
    let path = connection.slot.haproxy_file("cfg");
    let additions = connection.slot.additions_file();

    if GeneratedConfig::recognize(config).is_none() {
        let diagnosis = format!(
            "{} has been edited, so Quorate updates only the lines that describe the nodes",
            path.display()
        );
        return Some(customized(diagnosis).with_fix(format!(
            "It receives neither Quorate's fixes nor the additions in {}. To receive them, move your \
             own sections to that file, with mode 600 if they contain a password. Then undo your other \
             edits, except for plain `bind IP:PORT` lines, and run `quorate connect`. If an edit \
             restricts access, replace it with a firewall rule first.",
            additions.display()
        )));
    }

    match connection.updated_config(machine, roster) {
        Ok(updated) if updated.has_same_settings(config) => None,
        Ok(_) => Some(update_pending(format!(
            "{} lacks this version's settings, or your latest changes to {}",
            path.display(),
            additions.display()
        ))),
        Err(error) => Some(not_inspected(format!(
            "Your additions to the load balancer can't be used: {error}"
        ))),
    }
}

fn unit_hint(slot: &ConnectionSlot) -> Option<Finding> {
    let unit = slot.unit_name();
    let diagnosis = format!("{unit} differs from this version's unit");

    match haproxy_unit::state(slot) {
        // A missing unit is reported as a load balancer that won't start at boot.
        Ok(UnitState::Current | UnitState::Missing) => None,
        Ok(UnitState::Outdated) => Some(update_pending(diagnosis)),
        Ok(UnitState::Customized) => Some(customized(diagnosis).with_fix(format!(
            "Quorate leaves it alone, because you have customized the load balancer. To replace it, \
             move {} away and run `quorate connect`. Then check that your changes work in its \
             sandbox with `systemctl restart {unit}`, which can cost you an attestation.",
            unit_file(&unit).display()
        ))),
        Err(error) => Some(not_inspected(format!("{unit} can't be read: {error}"))),
    }
}

fn customized(diagnosis: String) -> Finding {
    Finding::new(LocalCode::BalancerCustomized, Severity::Nothing, diagnosis)
}

fn update_pending(diagnosis: String) -> Finding {
    Finding::new(
        LocalCode::BalancerUpdatePending,
        Severity::Nothing,
        diagnosis,
    )
    .with_command("To update it, run", "quorate connect")
}

fn not_inspected(diagnosis: String) -> Finding {
    Finding::new(LocalCode::NotInspected, Severity::Nothing, diagnosis)
        .with_command("Fix that, and then run", "quorate connect")
}
