//! Where a baker host keeps the files of each
//! [connection](crate::baker_host::connection::Connection).

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use raft_store::disk::{self, FileError};

use super::haproxy_config::HaproxyConfig;
use crate::Result;
use crate::local::machine::Machine;

const NEW_FILE_MODE: u32 = 0o644;
const PERMISSION_BITS: u32 = 0o777;

/// Names the files and the unit of one connection. The first slot's names have no number.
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

    /// Returns the file with the operator's [additions](super::generated).
    pub(crate) fn additions_file(&self) -> PathBuf {
        self.haproxy_file("local.cfg")
    }

    /// Returns the file that exists until HAProxy has loaded a changed configuration. It contains
    /// the reason why the last attempt failed, if it did.
    pub(crate) fn reload_marker(&self) -> PathBuf {
        self.haproxy_file("reload")
    }

    pub(crate) fn unit_name(&self) -> String {
        format!("quorate-haproxy{}.service", self.suffix())
    }

    pub(crate) fn has_our_config(&self) -> bool {
        self.our_config().is_some()
    }

    pub(super) fn our_config(&self) -> Option<HaproxyConfig> {
        fs::read_to_string(self.haproxy_file("cfg"))
            .ok()
            .and_then(HaproxyConfig::recognize)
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
    let between = |start: &str, end: &str| file_name.strip_circumfix(start, end);
    match between("haproxy", ".cfg").or_else(|| between("connection", ".json"))? {
        "" => Some(1),
        // Slots are numbered consecutively, so a large number is the date of an operator's copy.
        suffix => suffix.strip_prefix('-')?.parse::<u8>().ok().map(u32::from),
    }
}

pub(super) fn directory(machine: &Machine) -> PathBuf {
    std::path::absolute(&machine.config_file)
        .unwrap_or_default()
        .with_file_name("")
}

pub(crate) fn unit_file(unit: &str) -> PathBuf {
    Path::new("/etc/systemd/system").join(unit)
}

/// Returns `None` if the file doesn't exist.
pub(super) fn read(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FileError::new(path, error).into()),
    }
}

/// Writes a file, unless it already has this content. A new file is world-readable.
pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    write_like(path, text, path, None)
}

/// Like [`write()`], but takes the owner and mode from `original`, to which the operator may have
/// added a password. For the same reason, a text that contains a copy of `source` gets no permission
/// that `source` lacks.
pub(super) fn write_like(
    path: &Path,
    text: &str,
    original: &Path,
    source: Option<&Path>,
) -> Result<()> {
    let original = fs::metadata(original).ok();
    if !fs::read_to_string(path).is_ok_and(|old| old == text) {
        disk::write_atomically(path, &[text.as_bytes()])?;
    }

    let mut mode = NEW_FILE_MODE;
    if let Some(original) = original {
        // Only root can give a file away, and other users can't have done so either.
        lchown(path, Some(original.uid()), Some(original.gid())).ok();
        mode = original.mode();
    }
    set_mode(path, mode, source)
}

/// Takes away the permissions that `source` lacks from an existing copy of it.
pub(super) fn restrict(copy: &Path, source: &Path) -> Result<()> {
    let mode = fs::metadata(copy).map_err(FileError::at(copy))?.mode();
    set_mode(copy, mode, Some(source))
}

fn set_mode(path: &Path, mut mode: u32, source: Option<&Path>) -> Result<()> {
    let file = fs::metadata(path).map_err(FileError::at(path))?;
    if let Some(source) = source.and_then(|source| fs::metadata(source).ok()) {
        mode &= widest_mode_of_copy(source.mode(), file.gid() == source.gid());
    }

    // Only its owner can change a file's mode, so don't try unless we have to.
    if mode & PERMISSION_BITS == file.mode() & PERMISSION_BITS {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(FileError::at(path))?;
    Ok(())
}

const fn widest_mode_of_copy(source_mode: u32, has_same_group: bool) -> u32 {
    const OWNER: u32 = 0o700;
    const OTHERS_READ: u32 = 0o004;

    if has_same_group || source_mode & OTHERS_READ != 0 {
        source_mode | OWNER
    } else {
        OWNER
    }
}
