//! One cluster's files on a baker host: its record and its load balancer's configuration.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use node::exit::{Exit, ExitError};
use node::facts::Roster;
use raft_store::disk;
use tezos::printed::shell;

use super::choice::Profile;
use super::frontend::Frontend;
use super::haproxy_config::HaproxyConfig;
use super::record::{Node, Record};
use super::services;
use crate::local::machine::Machine;

/// Names the files and the unit of one connection. The first slot has the names that version 0.7.0 used.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct Slot {
    dir: PathBuf,
    number: u32,
}

#[derive(Clone, Eq, PartialEq)]
pub(crate) struct Connection {
    pub(crate) slot: Slot,
    pub(crate) record: Record,
    /// `None` if the file has been deleted.
    pub(crate) config: Option<HaproxyConfig>,
}

/// Keeps `quorate connect` and the follower from writing at the same time.
pub(crate) struct WriteLock {
    _file: File,
}

impl Slot {
    /// Returns the slots that contain a file.
    pub(crate) fn used(machine: &Machine) -> Vec<Self> {
        let dir = directory(machine);
        let number = |name: &str| {
            let between = |start: &str, end: &str| name.strip_prefix(start)?.strip_suffix(end);
            match between("haproxy", ".cfg").or_else(|| between("connection", ".json"))? {
                "" => Some(1),
                suffix => suffix.strip_prefix('-')?.parse::<u32>().ok(),
            }
        };

        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let numbers =
            BTreeSet::from_iter(entries.filter_map(|entry| number(entry.file_name().to_str()?)));
        numbers
            .into_iter()
            .map(|number| Self {
                dir: dir.clone(),
                number,
            })
            .collect()
    }

    pub(crate) fn free(machine: &Machine) -> Self {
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

    /// Explains how to make this host forget the slot's cluster.
    pub(crate) fn how_to_disconnect(&self, machine: &Machine) -> String {
        let mut command = format!(
            "rm -f {} {}",
            shell(self.haproxy_file("cfg")),
            shell(self.record_file())
        );
        if services::uses_systemd(machine) {
            command = format!("{command} && systemctl disable --now {}", self.unit_name());
        } else if let Some(daemon) = services::haproxy_daemon(self) {
            command = format!("{command} && kill {}", daemon.0);
        }
        format!("If you have retired that cluster, disconnect it with `{command}`.")
    }

    fn suffix(&self) -> String {
        if self.number == 1 {
            String::new()
        } else {
            format!("-{}", self.number)
        }
    }
}

impl Connection {
    pub(crate) fn all(machine: &Machine) -> Vec<Result<Self, ExitError>> {
        Slot::used(machine)
            .iter()
            .filter_map(|slot| Self::load(slot).transpose())
            .collect()
    }

    /// Reads a slot. A configuration without a record, as version 0.7.0 left it, is adopted.
    pub(crate) fn load(slot: &Slot) -> Result<Option<Self>, ExitError> {
        let record = read_record(&slot.record_file())?;
        let path = slot.haproxy_file("cfg");
        let Some(text) = read(&path)? else {
            return Ok(record.map(|record| Self {
                slot: slot.clone(),
                record,
                config: None,
            }));
        };

        let invalid = |what: &str| ExitError::failed(format!("{} {what}", path.display()));
        let Some(config) = HaproxyConfig::recognize(text) else {
            if record.is_none() && slot.number != 1 {
                return Ok(None);
            }
            return Err(invalid(
                "was not written by `quorate connect`; move it away",
            ));
        };
        let Some(listen) = config.binds().first().copied() else {
            return Err(invalid(
                "needs a frontend with `bind IP:PORT` and `default_backend quorate`",
            ));
        };

        let mut record =
            record.unwrap_or_else(|| Record::new(listen, config.servers().into_iter().collect()));
        record.listen = listen;
        Ok(Some(Self {
            slot: slot.clone(),
            record,
            config: Some(config),
        }))
    }

    pub(crate) fn frontend(&self) -> Frontend {
        let listen = self.record.listen;
        Frontend::bound_to(
            listen,
            self.config
                .as_ref()
                .map_or_else(|| vec![listen], HaproxyConfig::binds),
        )
    }

    /// Returns the nodes that HAProxy is configured with.
    pub(crate) fn servers(&self) -> Vec<Node> {
        self.config
            .as_ref()
            .map(HaproxyConfig::servers)
            .unwrap_or_default()
    }

    pub(crate) fn profile(&self) -> Profile {
        Profile {
            id: self.record.cluster_id.clone(),
            addresses: self
                .record
                .nodes
                .iter()
                .map(|node| node.signer.clone())
                .collect(),
            keys: self.record.keys.clone(),
            chains: self.record.chains.clone(),
        }
    }

    pub(crate) fn move_to(&mut self, listen: SocketAddr) {
        self.record.listen = listen;
        self.config = self
            .config
            .as_ref()
            .map(|config| config.with_listen(listen));
    }

    /// Returns its configuration, or a new one that suits this machine.
    pub(crate) fn config_or_new(&self, machine: &Machine, roster: &Roster) -> HaproxyConfig {
        if let Some(config) = &self.config {
            return config.clone();
        }

        let mut config = HaproxyConfig::new(roster, self.record.listen);
        if !machine.is_installed() {
            config = config.without("user haproxy").without("group haproxy");
        }
        if !Path::new("/etc/resolv.conf").exists() {
            config = config.without("parse-resolv-conf");
        }
        config
    }

    /// Writes the files that have changed, unless HAProxy rejects the configuration.
    pub(crate) fn save(&self, _lock: &WriteLock) -> Result<(), ExitError> {
        let path = self.slot.haproxy_file("cfg");
        let draft = self.slot.haproxy_file("cfg.draft");
        let old = read(&path)?;
        let new = self
            .config
            .as_ref()
            .map(HaproxyConfig::text)
            .filter(|text| Some(*text) != old.as_deref());
        if let Some(text) = new {
            write(&draft, text)?;
            services::validate(&draft)?;
        }

        // The record goes first, because the configuration can be rebuilt from it.
        write(
            &self.slot.record_file(),
            &self.record.encode().map_err(ExitError::io)?,
        )?;
        if new.is_none() {
            return Ok(());
        }
        if let Some(text) = &old {
            write(&self.slot.haproxy_file("cfg.old"), text)?;
        }
        disk::rename(&draft, &path).map_err(ExitError::io)
    }
}

impl WriteLock {
    pub(crate) fn acquire(machine: &Machine) -> Result<Self, ExitError> {
        let path = machine.beside("connect.lock");
        let locked = || -> std::io::Result<File> {
            DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(directory(machine))?;
            // Anyone who can open the file can hold the lock.
            let file = File::options()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(&path)?;
            file.lock()?;
            Ok(file)
        };
        locked()
            .map(|file| Self { _file: file })
            .map_err(|error| ExitError::io(disk::at(&path, error)))
    }
}

fn directory(machine: &Machine) -> PathBuf {
    std::path::absolute(&machine.file)
        .unwrap_or_default()
        .with_file_name("")
}

fn read_record(path: &Path) -> Result<Option<Record>, ExitError> {
    read(path)?.as_deref().map(Record::decode).transpose().map_err(|what| {
        let advice = "The load balancer keeps its current nodes. To start over, move this file away and run `quorate connect ADDRESS`";
        ExitError::new(Exit::Damaged, format!("{} {what}.\n{advice}", path.display()))
    })
}

fn read(path: &Path) -> Result<Option<String>, ExitError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ExitError::io(disk::at(path, error))),
    }
}

/// Writes a world-readable file, unless it already has this content.
pub(super) fn write(path: &Path, text: &str) -> Result<(), ExitError> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    disk::write_atomically(path, &[text.as_bytes()]).map_err(ExitError::io)?;
    fs::set_permissions(path, Permissions::from_mode(0o644)).map_err(ExitError::io)
}
