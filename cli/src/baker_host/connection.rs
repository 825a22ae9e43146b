//! One cluster's files on a baker host: its record and its load balancer's configuration.
//!
//! The *record* lists the cluster's nodes and keys, and the wallets that use it.
//!
//! The *follower* (`quorate connect --follow`) rewrites these files when the nodes change.

use std::fs::{DirBuilder, File};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use node::exit::{Exit, ExitError};
use node::facts::Roster;
use node::input::{CONFIG_BYTES_MAX, read_text_file};
use raft_store::disk::{self, FileError};

use super::choice::ClusterProfile;
use super::frontend::Frontend;
use super::generated::{
    Additions, GeneratedConfig, SWITCH_USER, SYSTEM_NAME_SERVERS, has_additions,
};
use super::haproxy_config::HaproxyConfig;
use super::record::{ConnectionRecord, FORMAT, Node};
use super::slot::{ConnectionSlot, directory, read, restrict, write, write_like};
use super::{reload, services};
use crate::Result;
use crate::local::machine::Machine;

/// What `quorate connect` sets up for one cluster: a record of that cluster, and an HAProxy
/// instance in front of its nodes. A host can have several, each in its own [`ConnectionSlot`].
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct Connection {
    pub(crate) slot: ConnectionSlot,
    pub(crate) record: ConnectionRecord,
    /// `None` if the file has been deleted.
    pub(crate) config: Option<HaproxyConfig>,
}

/// Keeps `quorate connect` and the follower from writing at the same time.
pub(crate) struct WriteLock {
    _file: File,
}

impl Connection {
    pub(crate) fn all(machine: &Machine) -> Vec<Result<Self>> {
        ConnectionSlot::used(machine)
            .iter()
            .filter_map(|slot| Self::load(slot).transpose())
            .collect()
    }

    /// Reads a [slot](ConnectionSlot). A configuration without a record, as version 0.7.0 left it,
    /// is adopted.
    pub(crate) fn load(slot: &ConnectionSlot) -> Result<Option<Self>> {
        let record = read_record(&slot.record_file())?;
        // A file such as `haproxy-2.cfg` may just be the operator's own, or a copy of ours.
        if record.is_none() && slot.number != 1 && !services::was_started(slot) {
            return Ok(None);
        }

        let path = slot.haproxy_file("cfg");
        let Some(text) = read(&path)? else {
            return Ok(record.map(|record| Self {
                slot: slot.clone(),
                record,
                config: None,
            }));
        };

        let invalid = |reason: &str| ExitError::failed(format!("{} {reason}", path.display()));
        let Some(config) = HaproxyConfig::recognize(text) else {
            return Err(invalid(
                "was not written by `quorate connect`; move it away",
            ));
        };
        let Some(listen) = config.binds().first().copied() else {
            return Err(invalid(
                "needs a frontend with `bind IP:PORT` and `default_backend quorate`",
            ));
        };

        let mut record = record.unwrap_or_else(|| {
            ConnectionRecord::new(listen, config.servers().into_iter().collect())
        });
        record.listen = listen;
        Ok(Some(Self {
            slot: slot.clone(),
            record,
            config: Some(config),
        }))
    }

    pub(crate) fn frontend(&self) -> Frontend {
        let listen = self.record.listen;
        let binds = match &self.config {
            Some(config) => config.binds(),
            None => vec![listen],
        };
        Frontend::bound_to(listen, binds)
    }

    /// Returns the nodes that HAProxy is configured with.
    pub(crate) fn servers(&self) -> Vec<Node> {
        self.config.as_ref().map_or_default(HaproxyConfig::servers)
    }

    pub(crate) fn profile(&self) -> ClusterProfile {
        ClusterProfile {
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

    /// Returns a configuration with this version's settings and the operator's latest additions. An
    /// edited one stays as it is.
    pub(crate) fn updated_config(
        &self,
        machine: &Machine,
        roster: &Roster,
    ) -> Result<HaproxyConfig> {
        let mut generated = match &self.config {
            Some(config) => match GeneratedConfig::recognize(config) {
                Some(generated) => generated,
                None => return Ok(config.clone()),
            },
            None => GeneratedConfig::new(
                self.record.listen,
                roster.deadline_ms,
                unsuitable_settings(machine),
            ),
        };

        let path = self.slot.additions_file();
        generated.additions = read_additions(&path)?;
        if let Some(address) = generated.shared_address() {
            return Err(ExitError::failed(format!(
                "{} listens on {address}, where it would receive some of your baker's requests; \
                 choose another port",
                path.display()
            )));
        }
        Ok(generated.render())
    }

    /// Writes the files that have changed, unless HAProxy rejects the configuration.
    ///
    /// The configuration is validated as a draft and then renamed, so that an HAProxy that restarts
    /// at any point finds a valid file. The caller decides whether to reload HAProxy.
    pub(crate) fn save(&self, _lock: &WriteLock) -> Result<()> {
        self.restrict_copies()?;

        let path = self.slot.haproxy_file("cfg");
        let draft = self.slot.haproxy_file("cfg.draft");
        let old = read(&path)?.map(HaproxyConfig::new);
        let new = self
            .config
            .as_ref()
            .filter(|new| Some(*new) != old.as_ref());
        if let Some(new) = new {
            self.write_config(&draft, new)?;
            services::validate(&draft).map_err(|error| self.explain_rejection(error))?;
        }

        // The record goes first, because the configuration can be rebuilt from it.
        let record_file = self.slot.record_file();
        let record = self
            .record
            .encode()
            .map_err(|error| FileError::new(&record_file, error.into()))?;
        write(&record_file, &record)?;

        let Some(new) = new else {
            return Ok(());
        };

        // A file that has failed to load must not replace the backup of a working one.
        if let Some(old) = &old
            && reload::last_outcome(&self.slot).is_ok()
        {
            self.back_up(old, new)?;
        }
        Ok(disk::rename(&draft, &path)?)
    }

    fn back_up(&self, old: &HaproxyConfig, new: &HaproxyConfig) -> Result<()> {
        // The next change of nodes can come within seconds, so earlier settings get their own file.
        if !old.differs_only_in_servers(new) {
            self.write_config(&self.slot.haproxy_file("cfg.old-settings"), old)?;
        }
        self.write_config(&self.slot.haproxy_file("cfg.old"), old)
    }

    /// Catches up with an operator who has restricted a file after we copied it.
    fn restrict_copies(&self) -> Result<()> {
        for extension in [
            "cfg",
            "cfg.old",
            "cfg.old-settings",
            "cfg.draft",
            "cfg.failed",
        ] {
            let path = self.slot.haproxy_file(extension);
            let Ok(Some(text)) = read(&path) else {
                continue;
            };

            restrict(&path, &self.slot.haproxy_file("cfg"))?;
            if has_additions(&text) {
                restrict(&path, &self.slot.additions_file())?;
            }
        }
        Ok(())
    }

    fn write_config(&self, path: &Path, config: &HaproxyConfig) -> Result<()> {
        let source = has_additions(config.text()).then(|| self.slot.additions_file());
        write_like(
            path,
            config.text(),
            &self.slot.haproxy_file("cfg"),
            source.as_deref(),
        )
    }

    /// A draft inherits any mistake in the operator's files, so point to the one to fix.
    fn explain_rejection(&self, error: ExitError) -> ExitError {
        let path = self.slot.haproxy_file("cfg");
        match self.config.as_ref().and_then(GeneratedConfig::recognize) {
            None => services::validate(&path).err().unwrap_or(error),
            Some(generated) if generated.additions.is_empty() => error,
            Some(_) => ExitError::failed(format!(
                "{error}\nNothing was changed. The draft ends with a copy of your additions, so \
                 correct {}, and run `quorate connect` again.",
                self.slot.additions_file().display()
            )),
        }
    }
}

impl WriteLock {
    pub(crate) fn acquire(machine: &Machine) -> Result<Self> {
        let path = machine.path_in_config_dir("connect.lock");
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
        Ok(locked()
            .map(|file| Self { _file: file })
            .map_err(FileError::at(&path))?)
    }
}

fn unsuitable_settings(machine: &Machine) -> Vec<&'static str> {
    let mut settings = Vec::new();
    if !machine.uses_standard_paths() {
        settings.push(SWITCH_USER);
    }
    if !Path::new("/etc/resolv.conf").exists() {
        settings.push(SYSTEM_NAME_SERVERS);
    }
    settings
}

fn read_additions(path: &Path) -> Result<Additions> {
    if !disk::exists(path)? {
        return Ok(Additions::default());
    }

    let text =
        read_text_file(path, CONFIG_BYTES_MAX).map_err(|error| ExitError::new(Exit::Io, error))?;
    Additions::parse(&text).ok_or_else(|| {
        ExitError::failed(format!(
            "{} must start with a section, such as `global` or `listen stats`",
            path.display()
        ))
    })
}

fn read_record(path: &Path) -> Result<Option<ConnectionRecord>> {
    let Some(text) = read(path)? else {
        return Ok(None);
    };

    ConnectionRecord::decode(&text).map(Some).map_err(|reason| {
        let advice = if node::input::has_newer_format(text.as_bytes(), FORMAT) {
            "Reinstall the newer version that this host last ran, and keep this file"
        } else {
            "To start over, move this file away and run `quorate connect ADDRESS`"
        };
        let message = format!(
            "{} {reason}.\n\
             The load balancer keeps its current nodes. {advice}",
            path.display()
        );
        ExitError::new(Exit::Damaged, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_in_a_future_format_advises_reinstalling() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("connection.json");
        for (text, is_newer) in [(r#"{"format":99}"#, true), (r#"{"format":0}"#, false)] {
            disk::write_atomically(&path, &[text.as_bytes()]).unwrap();
            let message = read_record(&path).unwrap_err().message;
            assert_eq!(message.contains("Reinstall"), is_newer, "{message}");
            assert_eq!(message.contains("move this file"), !is_newer, "{message}");
        }
    }
}
