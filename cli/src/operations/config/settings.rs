//! Creates and edits this machine's `node.toml`, and writes the password files next to it.
//!
//! Every write is atomic, and a configuration is validated before it replaces the previous one.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use node::config::{Config, EqualSettings, PlainHttp};
use node::exit::{Exit, ExitError};
use node::input::{self, CONFIG_BYTES_MAX};
use node::octez_node::OctezNode;
use raft_store::disk::{self, FileError};
use rules::names::NodeName;
use rustix::fs::{Mode, OFlags};
use status::manual;
use toml::Value;
use toml_edit::DocumentMut;
use zeroize::Zeroizing;

use super::host::PORTS;
use crate::Result;
use crate::local::machine::Machine;
use crate::local::node_toml;
use crate::local::user::PACKAGE_DIR;
use crate::ui::output;

/// How `node.toml.in` begins. Released versions wrote the same text, so it must not change.
const GENERATED_MARKER: &str = "# Written by Quorate";

/// Holds the password of the default keystore.
const PASSWORD_FILE: &str = "password";

/// The permission bits for users other than a file's owner and group.
const WORLD_ACCESS: u32 = 0o007;
const WORLD_READABLE: u32 = 0o004;

/// The settings that vary between new nodes.
pub(crate) struct InitialConfig<'a> {
    pub(crate) name: &'a NodeName,
    pub(crate) address: IpAddr,
    pub(crate) octez_node: Option<&'a OctezNode>,
    pub(crate) cluster: &'a EqualSettings,
}

impl InitialConfig<'_> {
    /// Writes the machine's first `node.toml`, and a password for its keystore.
    pub(crate) fn write(&self, machine: &Machine) -> Result<()> {
        let data_dir = if machine.uses_standard_paths() {
            PACKAGE_DIR
        } else {
            "data"
        };
        let password_file = machine.path_in_config_dir(PASSWORD_FILE);
        let text = self.render(data_dir, &password_file)?;
        let config = validate(machine, &text)?;
        config.check_disks()?;

        let config_dir = machine.path_in_config_dir("");
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(&config_dir)
            .map_err(|error| {
                ExitError::io(format!(
                    "cannot create {}: {}",
                    config_dir.display(),
                    input::with_advice(&error)
                ))
            })?;

        // An existing password may still protect the key files of an earlier node.
        if !password_file.exists() {
            let mut random = Zeroizing::new([0; 24]);
            getrandom::fill(&mut *random)?;
            let password = Zeroizing::new(hex::encode(&random));
            write_secret(
                &password_file,
                password.as_bytes(),
                &config_dir.join(data_dir),
            )?;
        }

        // The password file belongs to the node, so its group lets the node read this file too.
        let access = Access {
            mode: if has_secret(&config) { 0o640 } else { 0o644 },
            user: None,
            group: fs::metadata(password_file).ok().map(|file| file.gid()),
        };
        install(&machine.config_file, text.as_bytes(), access)
    }

    fn render(&self, data_dir: &str, password_file: &Path) -> Result<String> {
        let [peers, mut signer, ops] = PORTS.map(|port| SocketAddr::new(self.address, port));
        // This node has no certificate yet, and must not be the one that serves plain HTTP.
        if self.cluster.allow_plain_http == Some(PlainHttp::Loopback) && !self.address.is_loopback()
        {
            signer.set_ip(Ipv4Addr::LOCALHOST.into());
        }

        let [peers, signer, ops] =
            [peers, signer, ops].map(|socket| Value::from(socket.to_string()));
        let heartbeat_url = self
            .cluster
            .heartbeat_url
            .as_ref()
            .map(|url| url.secret().to_string());
        let template = format!(
            include_str!("../node.toml.in"),
            name = Value::from(&**self.name),
            data_dir = Value::from(data_dir),
            octez_node = optional_setting(
                "octez_node",
                self.octez_node.map(OctezNode::to_config_value)
            ),
            heartbeat_url = optional_setting("heartbeat_url", heartbeat_url),
            baker = optional_setting("baker", self.cluster.baker.map(|baker| baker.to_string())),
            peers = peers,
            signer = signer,
            ops = ops,
            alerts_page = manual::page("alerts"),
        );

        let mut document = parse(&template)?;
        // The template has places for some of these settings, and the others are appended.
        for (name, value) in self.cluster.entries() {
            if let Some(value) = value {
                node_toml::set_nested(&mut document, name, &value).map_err(ExitError::failed)?;
            }
        }
        node_toml::add_keystore(&mut document, node_toml::default_keystore(password_file));
        Ok(document.to_string())
    }
}

/// Formats a setting, or a commented-out placeholder if it has no value.
fn optional_setting(field: &str, value: Option<String>) -> String {
    match value {
        Some(value) => format!("{field} = {}", Value::String(value)),
        None => format!("# {field} = \"...\""),
    }
}

/// Returns whether `setup` or `join` wrote `node.toml`. Both create a node right afterward.
pub(crate) fn is_generated(machine: &Machine) -> bool {
    fs::read_to_string(&machine.config_file).is_ok_and(|text| text.contains(GENERATED_MARKER))
}

/// Returns whether the only keystore is the one that `setup` or `join` created.
pub(crate) fn has_only_default_keystore(machine: &Machine) -> Result<bool> {
    let document = parse(&read(machine)?)?;
    Ok(node_toml::has_only_default_keystore(
        &document,
        &machine.path_in_config_dir(PASSWORD_FILE),
    ))
}

/// Changes `node.toml` without asking, and returns its previous text.
pub(crate) fn edit(
    machine: &Machine,
    change: impl FnOnce(&mut DocumentMut),
) -> Result<Zeroizing<String>> {
    let previous = read(machine)?;
    let mut document = parse(&previous)?;
    change(&mut document);
    replace(machine, &document.to_string())?;
    Ok(previous)
}

/// Changes the node's IP address, either in all of its settings or in none.
pub(crate) fn move_address(machine: &Machine, old: IpAddr, new: IpAddr) -> Result<()> {
    let mut document = parse(&read(machine)?)?;
    node_toml::move_address(&mut document, old, new);
    let text = document.to_string();

    // The node accepts more ways to write an address than we can edit.
    let config = validate(machine, &text)?;
    let listeners = [config.peers_listen, config.signer.listen, config.ops_listen];
    if config.peers_address.ip() == Some(old) || listeners.iter().any(|address| address.ip() == old)
    {
        return Err(ExitError::failed(format!(
            "cannot replace every use of {old} in {}, so nothing was changed. Edit the file, and \
             restart the node.",
            machine.config_file.display()
        )));
    }
    replace(machine, &text)
}

/// Replaces the text of `node.toml`.
pub(crate) fn replace(machine: &Machine, text: &str) -> Result<()> {
    let file =
        fs::canonicalize(&machine.config_file).map_err(FileError::at(&machine.config_file))?;
    let config = validate(machine, text)?;
    let previous = fs::metadata(&file).map_err(FileError::at(&file))?;
    let mut access = Access {
        mode: previous.mode(),
        user: Some(previous.uid()),
        group: Some(previous.gid()),
    };

    if has_secret(&config) {
        // Restrict a generated file as if it had contained the secret from the start. The
        // permissions of any other file are the operator's decision.
        if is_generated(machine)
            && let Ok(password_file) = fs::metadata(machine.path_in_config_dir(PASSWORD_FILE))
        {
            access.mode &= !WORLD_ACCESS;
            access.group = Some(password_file.gid());
        }
        if access.mode & WORLD_READABLE != 0 {
            output::warning(&format!(
                "{} contains a secret URL but is world-readable. Restrict it to root and the \
                 node's user.",
                file.display()
            ));
        }
    }

    install(&file, text.as_bytes(), access)
}

/// Writes a file that only the owner of the data directory can read.
pub(crate) fn write_secret(path: &Path, secret: &[u8], data_dir: &Path) -> Result<()> {
    let owner = fs::metadata(data_dir).ok();
    let access = Access {
        mode: 0o600,
        user: owner.as_ref().map(|dir| dir.uid()),
        group: owner.as_ref().map(|dir| dir.gid()),
    };
    install(path, secret, access)
}

fn read(machine: &Machine) -> Result<Zeroizing<String>> {
    input::read_text_file(&machine.config_file, CONFIG_BYTES_MAX)
        .map_err(|error| ExitError::new(Exit::Io, error))
}

fn parse(text: &str) -> Result<DocumentMut> {
    // The full error quotes the line, which can contain a secret URL.
    text.parse::<DocumentMut>()
        .map_err(|error| ExitError::new(Exit::Config, error.message()))
}

fn validate(machine: &Machine, text: &str) -> Result<Config> {
    Config::parse(text, &machine.config_file).map_err(|error| ExitError::new(Exit::Config, error))
}

fn has_secret(config: &Config) -> bool {
    config.heartbeat_url.is_some()
        || config
            .octez_node
            .as_ref()
            .is_some_and(OctezNode::may_be_secret)
}

/// A file's permissions and ownership. `None` leaves the user or group at its default.
struct Access {
    mode: u32,
    user: Option<u32>,
    group: Option<u32>,
}

/// Writes a file so that its content, permissions and ownership all appear at once.
fn install(path: &Path, bytes: &[u8], access: Access) -> Result<()> {
    let staged = disk::staging_path(path);
    disk::write_atomically(&staged, &[bytes])?;
    set_access(&staged, access).map_err(FileError::at(&staged))?;
    Ok(disk::rename(&staged, path)?)
}

fn set_access(path: &Path, access: Access) -> io::Result<()> {
    // We may be root, so don't follow a symlink or block on a FIFO that someone has swapped in.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    fchown(&file, access.user, access.group)?;
    file.set_permissions(Permissions::from_mode(access.mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INVITER: &str = r#"
        data_dir = "data"
        baker = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx"
        heartbeat_url = "https://ping.example.org/1234"
        audit_file = "/inviter/audit"
        rollback_guard_file = "/inviter/guard"
        peers.address = "10.0.0.1:7101"
        times = { sign_timeout_ms = 600, drain_wait_ms = 5 }

        [signer]
        listen = "10.0.0.1:6732"
        base_path = "/a"
        allow_list_known_keys = true
        allow_to_prove_possession = true
        allow_plain_http = "anyone"
        limits = { body_ms = 70, in_flight_max = 9 }
        tls = { certificate = "/inviter/certificate", key = "/inviter/key" }
    "#;

    #[test]
    fn an_error_names_the_file_that_caused_it() {
        let dir = tempfile::tempdir().unwrap();
        let machine = Machine {
            config_file: dir.path().join("missing.toml"),
        };
        let error = replace(&machine, INVITER).unwrap_err();
        assert_eq!(error.exit, Exit::Io);
        assert!(error.message.contains("missing.toml: No such"), "{error}");
    }

    #[test]
    fn a_new_node_inherits_the_equal_settings_and_reports_the_required_ones() {
        let parse = |text: &str| Config::parse(text, Path::new("/node.toml")).unwrap();
        let inviter = parse(INVITER);
        let initial = InitialConfig {
            name: &"n2".parse().unwrap(),
            address: [10, 0, 0, 2].into(),
            octez_node: None,
            cluster: &inviter.equal_settings(),
        };
        let text = initial.render("data", Path::new("password")).unwrap();
        let joined = parse(&text);

        assert!(
            !text.contains("/inviter") && text.starts_with(GENERATED_MARKER),
            "{text}"
        );
        assert_eq!(joined.times, inviter.times);
        assert_eq!(joined.signer.limits, inviter.signer.limits);
        assert!(joined.signer.listen.ip().is_loopback());

        let theirs = inviter.fingerprints().into_all();
        let mut differing = joined.fingerprints().into_all();
        differing.retain(|name, ours| theirs[name] != *ours);
        assert_eq!(
            Vec::from_iter(differing.keys()),
            [
                "audit_file",
                "rollback_guard_file",
                "signer.listen (on a network address)",
                "signer.tls"
            ]
        );
    }
}
