//! Writes and changes the `node.toml` of this machine.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use node::config::{Config, HeartbeatUrl};
use node::exit::{Exit, ExitError};
use node::input::{self, WRITTEN_BYTES_MAX};
use node::octez_node::OctezNode;
use raft_store::disk;
use rules::names::NodeName;
use rustix::fs::{Mode, OFlags};
use tezos::PublicKeyHash;
use toml::Value;
use zeroize::Zeroizing;

use super::place::{PORTS, Place, public};
use crate::local::machine::Machine;
use crate::local::network::{is_own, is_private};
use crate::local::output::note;
use crate::local::prompt;
use crate::local::user::PACKAGE_DIR;

/// Writes the first `node.toml` of a machine, and its password.
pub(super) fn write(
    machine: &Machine,
    name: &NodeName,
    address: IpAddr,
    (octez_node, heartbeat_url): (Option<&OctezNode>, Option<&HeartbeatUrl>),
    baker: Option<PublicKeyHash>,
    times: &BTreeMap<String, u64>,
) -> Result<(), ExitError> {
    let [peers, signer, ops] =
        PORTS.map(|port| Value::from(SocketAddr::new(address, port).to_string()));
    let data_dir = if machine.is_installed() {
        PACKAGE_DIR
    } else {
        "data"
    };
    let password = machine.beside("password");
    let setting = |field, value: Option<String>| match value {
        Some(value) => format!("{field} = {}", Value::String(value)),
        None => format!("# {field} = \"...\""),
    };
    let mut text = format!(
        include_str!("node.toml.in"),
        name = Value::from(&**name),
        data_dir = Value::from(data_dir),
        octez_node = setting("octez_node", octez_node.map(OctezNode::setting)),
        heartbeat_url = setting(
            "heartbeat_url",
            heartbeat_url.map(|url| url.secret().to_string())
        ),
        baker = setting("baker", baker.map(|baker| baker.to_string())),
        peers = peers,
        signer = signer,
        ops = ops,
    ) + &key_files(machine);
    if !times.is_empty() {
        text += &format!(
            "\n# The same on every node.\n[times]\n{}",
            toml::to_string(times).map_err(ExitError::failed)?
        );
    }
    let config =
        Config::parse(&text, &machine.file).map_err(|error| ExitError::new(Exit::Config, error))?;
    config.check_disks()?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(machine.beside(""))
        .map_err(ExitError::io)?;
    // Key files of an earlier node need the old one.
    if !password.exists() {
        let mut random = Zeroizing::new([0; 24]);
        getrandom::fill(&mut *random).map_err(ExitError::io)?;
        write_secret(
            &password,
            Zeroizing::new(hex::encode(&random)).as_bytes(),
            &machine.beside("").join(data_dir),
        )?;
    }
    let is_secret = has_secret(&config);
    let group = fs::metadata(password).map(|password| password.gid()).ok();
    put(
        &machine.file,
        text.as_bytes(),
        if is_secret { 0o640 } else { 0o644 },
        (None, group),
    )
}

/// Returns the first keystore in that file.
pub(super) fn key_files(machine: &Machine) -> String {
    format!(
        "\n# The password is random, and encrypts the key files of this machine only.\n\
         [[keystore]]\nbackend = \"file\"\npassword_file = {}\n",
        Value::String(machine.beside("password").display().to_string())
    )
}

/// Adds a keystore, if the node can use it.
pub(super) async fn try_keystore(machine: &Machine, table: &str) -> Result<(), ExitError> {
    let restart = async || {
        machine.restart().await?;
        let errors = machine.node()?.reload(false).await?.errors;
        errors
            .is_empty()
            .then_some(())
            .ok_or_else(|| ExitError::failed(errors.join("\n")))
    };
    let old = edit(machine, |text| format!("{text}{table}"))?;
    let tried = restart().await;
    if tried.is_err() {
        edit(machine, |_| old.to_string())?;
        restart().await?;
    }
    machine.status().await.and(tried)
}

fn has_secret(config: &Config) -> bool {
    config.heartbeat_url.is_some()
        || config
            .octez_node
            .as_ref()
            .is_some_and(OctezNode::may_be_secret)
}

/// Returns whether `setup` or `join` has written `node.toml`. Both create a node immediately afterwards.
pub(super) fn is_ours(machine: &Machine) -> bool {
    fs::read_to_string(&machine.file).is_ok_and(|text| text.contains("# Written by Quorate"))
}

/// Writes a file that only the owner of the data directory can read.
pub(super) fn write_secret(path: &Path, secret: &[u8], data_dir: &Path) -> Result<(), ExitError> {
    let owner = fs::metadata(data_dir)
        .ok()
        .map(|dir| (dir.uid(), dir.gid()));
    put(path, secret, 0o600, owner.unzip())
}

/// Writes a file that appears with its content, mode and owner, or not at all.
fn put(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    (user, group): (Option<u32>, Option<u32>),
) -> Result<(), ExitError> {
    let staged = disk::staged(path);
    let write = || {
        disk::write_atomically(&staged, &[bytes])?;
        let file = File::from(rustix::fs::open(
            &staged,
            OFlags::NOFOLLOW | OFlags::NONBLOCK,
            Mode::empty(),
        )?);
        fchown(&file, user, group)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        disk::rename(&staged, path)
    };
    write().map_err(ExitError::io)
}

/// Changes `node.toml`, if it stays valid. The caller has asked for that. Returns the old text.
pub(super) fn edit(
    machine: &Machine,
    change: impl FnOnce(&str) -> String,
) -> Result<Zeroizing<String>, ExitError> {
    let file = fs::canonicalize(&machine.file).map_err(ExitError::io)?;
    let old = input::file(&file, WRITTEN_BYTES_MAX).map_err(ExitError::io)?;
    let new = change(&old);
    if new == *old {
        return Err(ExitError::failed(format!(
            "change this in {} yourself, then run the same command again",
            file.display()
        )));
    }
    let config =
        Config::parse(&new, &machine.file).map_err(|error| ExitError::new(Exit::Config, error))?;
    let was = fs::metadata(&file).map_err(ExitError::io)?;
    // Our own file has the same readers as if it had got the secret from the start.
    let (mode, group) = match fs::metadata(machine.beside("password")) {
        Ok(password) if has_secret(&config) && is_ours(machine) => {
            (was.mode() & !0o007, password.gid())
        }
        Ok(_) | Err(_) => (was.mode(), was.gid()),
    };
    if has_secret(&config) && mode & 0o004 != 0 {
        note(&format!(
            "Every user here can read the secret URL in {}. Let only root and the node read it.",
            file.display()
        ));
    }
    put(&file, new.as_bytes(), mode, (Some(was.uid()), Some(group)))?;
    Ok(old)
}

/// Sets a field before the first table of `node.toml`, after a question.
pub(super) async fn set(
    machine: &Machine,
    field: &str,
    value: &str,
    yes: bool,
) -> Result<(), ExitError> {
    let question = format!("Change `{field}` in {}?", machine.file.display());
    prompt::require(&question, yes, "nothing was changed.").await?;
    let setting = format!("{field} = {}", Value::from(value));
    let change = |text: &str| {
        let mut lines: Vec<_> = text.split('\n').collect();
        let mut top = lines
            .iter_mut()
            .take_while(|line| !line.trim_start().starts_with('['));
        match top.find(|line| line.split('=').next().map(str::trim) == Some(field)) {
            Some(line) => *line = &setting,
            None => lines.insert(0, &setting),
        }
        lines.join("\n")
    };
    edit(machine, change).map(drop)
}

/// Moves the node to a new address, if the old one is gone or `--address` names another. Returns whether it has.
pub(super) async fn follow_address(
    machine: &Machine,
    place: &Place,
    yes: bool,
) -> Result<bool, ExitError> {
    let config = machine.config()?;
    let Some(old) = config.peers_address.ip() else {
        return Ok(false);
    };
    // Behind a router, the others know a node by an address that it never had.
    let is_gone = !is_own(old) && is_private(old);
    if !place.address.map_or(is_gone, |new| new != old) {
        return Ok(false);
    }
    let new = Some(place.address(config.octez_node.as_ref()).await?)
        .filter(|new| is_private(*new))
        .ok_or_else(public)?;
    if !prompt::agrees(
        &format!("This machine was at {old}, and is at {new} now. Tell the others?"),
        yes,
    )
    .await?
    {
        return Ok(false);
    }
    let start = |quote, address| {
        format!(
            "{quote}{}",
            SocketAddr::new(address, 0)
                .to_string()
                .trim_end_matches('0')
        )
    };
    let has_old = |it: Config| {
        it.peers_address.ip() == Some(old)
            || [it.peers_listen, it.signer.listen, it.ops_listen]
                .iter()
                .any(|it| it.ip() == old)
    };
    edit(machine, |text| {
        let moved = ['"', '\''].iter().fold(text.to_owned(), |text, quote| {
            text.replace(&start(quote, old), &start(quote, new))
        });
        // TOML has more ways to write an address.
        if Config::parse(&moved, &machine.file).is_ok_and(has_old) {
            text.to_owned()
        } else {
            moved
        }
    })?;
    machine.stop().await?;
    Ok(true)
}
