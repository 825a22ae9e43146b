//! Where a baker host keeps the files of each connection.
//!
//! A *connection* is what `quorate connect` sets up for one cluster: a record of that cluster, and
//! an HAProxy instance in front of its nodes.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use node::exit::ExitError;
use raft_store::disk;

use super::haproxy_config::HaproxyConfig;
use crate::Result;
use crate::local::machine::Machine;

/// Names the files and the unit of one connection. The first slot has the names that version 0.7.0
/// used.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct ConnectionSlot {
    dir: PathBuf,
    pub(super) number: u32,
}

impl ConnectionSlot {
    /// Returns the slots that contain a file.
    pub(crate) fn used(machine: &Machine) -> Vec<Self> {
        let dir = directory(machine);
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let numbers = BTreeSet::from_iter(
            entries.filter_map(|entry| slot_number(entry.file_name().to_str()?)),
        );
        numbers
            .into_iter()
            .map(|number| Self {
                dir: dir.clone(),
                number,
            })
            .collect()
    }

    pub(crate) fn first_free(machine: &Machine) -> Self {
        let used = Self::used(machine);
        let mut slot = Self {
            dir: directory(machine),
            number: 1,
        };
        while used.contains(&slot) {
            slot.number = slot.number.saturating_add(1);
        }
        slot
    }

    pub(crate) fn record_file(&self) -> PathBuf {
        self.dir.join(format!("connection{}.json", self.suffix()))
    }

    pub(crate) fn haproxy_file(&self, extension: &str) -> PathBuf {
        self.dir
            .join(format!("haproxy{}.{extension}", self.suffix()))
    }

    pub(crate) fn unit_name(&self) -> String {
        format!("quorate-haproxy{}.service", self.suffix())
    }

    pub(crate) fn has_our_config(&self) -> bool {
        fs::read_to_string(self.haproxy_file("cfg"))
            .ok()
            .and_then(HaproxyConfig::recognize)
            .is_some()
    }

    fn suffix(&self) -> String {
        if self.number == 1 {
            String::new()
        } else {
            format!("-{}", self.number)
        }
    }
}

fn slot_number(file_name: &str) -> Option<u32> {
    let between = |start: &str, end: &str| file_name.strip_prefix(start)?.strip_suffix(end);
    match between("haproxy", ".cfg").or_else(|| between("connection", ".json"))? {
        "" => Some(1),
        suffix => suffix.strip_prefix('-')?.parse().ok(),
    }
}

pub(super) fn directory(machine: &Machine) -> PathBuf {
    std::path::absolute(&machine.config_file)
        .unwrap_or_default()
        .with_file_name("")
}

/// Writes a world-readable file, unless it already has this content.
pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    disk::write_atomically(path, &[text.as_bytes()]).map_err(ExitError::io)?;
    fs::set_permissions(path, Permissions::from_mode(0o644)).map_err(ExitError::io)
}
