//! Installs and updates the systemd unit of a load balancer.
//!
//! A new unit takes effect at HAProxy's next start, so we can't test it without interrupting the
//! baker. Its sandbox could then break whatever the operator has added, and we therefore replace a
//! unit only if nothing about its load balancer has been customized.

use super::generated::GeneratedConfig;
use super::slot::{ConnectionSlot, read, unit_file, write};
use super::templates::{self, CURRENT, Templates, without_title};
use crate::Result;
use crate::local::machine::systemctl;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum UnitState {
    Missing,
    Current,
    /// An earlier version wrote it, and it is safe to replace.
    Outdated,
    /// It isn't current, and the operator has customized either it or the configuration.
    Customized,
}

pub(crate) fn state(slot: &ConnectionSlot) -> Result<UnitState> {
    let path = unit_file(&slot.unit_name());
    let Some(text) = read(&path)? else {
        return Ok(UnitState::Missing);
    };
    let is_from =
        |templates: &Templates| without_title(&render(templates, slot)) == without_title(&text);
    if is_from(&CURRENT) {
        return Ok(UnitState::Current);
    }

    let has_drop_ins = path.with_extension("service.d").exists();
    let is_plain_unit = templates::all().any(is_from) && !has_drop_ins && !path.is_symlink();
    let is_plain_config = slot
        .our_config()
        .and_then(|config| GeneratedConfig::recognize(&config))
        .is_some_and(|config| config.additions.is_empty());
    if is_plain_unit && is_plain_config {
        return Ok(UnitState::Outdated);
    }
    Ok(UnitState::Customized)
}

/// Writes the unit if it is missing, and otherwise [updates](update) it.
pub(super) fn install(slot: &ConnectionSlot) -> Result<()> {
    if state(slot)? == UnitState::Missing {
        return write(&unit_file(&slot.unit_name()), &render(&CURRENT, slot));
    }
    update(slot)
}

/// Replaces an outdated unit, without restarting it.
pub(crate) fn update(slot: &ConnectionSlot) -> Result<()> {
    if state(slot)? != UnitState::Outdated {
        return Ok(());
    }

    let path = unit_file(&slot.unit_name());
    if let Some(previous) = read(&path)? {
        write(&slot.haproxy_file("service.old"), &previous)?;
    }
    write(&path, &render(&CURRENT, slot))?;
    systemctl("daemon-reload").map(drop)
}

fn render(templates: &Templates, slot: &ConnectionSlot) -> String {
    let config = slot.haproxy_file("cfg");
    templates
        .unit
        .replace("/etc/quorate/haproxy.cfg", &config.to_string_lossy())
}
