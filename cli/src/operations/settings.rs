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
use status::Status;
use tezos::PublicKeyHash;
use toml::Value;
use toml_edit::{DocumentMut, Table};
use zeroize::Zeroizing;

use super::host::{HostOptions, PORTS, public};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::network::{is_own, is_private};
use crate::local::node_toml;
use crate::local::user::PACKAGE_DIR;
use crate::ui::Prompt;
use crate::ui::output::note;

/// What varies between the `node.toml` files of new machines.
pub(crate) struct NewSettings<'a> {
    pub(crate) name: &'a NodeName,
    pub(crate) address: IpAddr,
    pub(crate) octez_node: Option<&'a OctezNode>,
    pub(crate) heartbeat_url: Option<&'a HeartbeatUrl>,
    pub(crate) baker: Option<PublicKeyHash>,
    pub(crate) times: &'a BTreeMap<String, u64>,
}

/// Writes the first `node.toml` of a machine, and its password.
pub(crate) fn write(machine: &Machine, settings: &NewSettings<'_>) -> Result<()> {
    let NewSettings {
        name,
        address,
        octez_node,
        heartbeat_url,
        baker,
        times,
    } = *settings;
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
    let template = format!(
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
    );
    let mut document = parse(&template)?;
    node_toml::add_keystore(&mut document, node_toml::default_keystore(&password));
    let mut text = document.to_string();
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

/// Adds a keystore, if the node can use it.
pub(crate) async fn try_keystore(machine: &Machine, table: Table) -> Result<()> {
    let restart = async || {
        machine.restart().await?;
        let errors = machine.node()?.reload(false).await?.errors;
        errors
            .is_empty()
            .then_some(())
            .ok_or_else(|| ExitError::failed(errors.join("\n")))
    };
    let old = edit(machine, |document| node_toml::add_keystore(document, table))?;
    let tried = restart().await;
    if tried.is_err() {
        replace(machine, &old)?;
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
pub(crate) fn is_ours(machine: &Machine) -> bool {
    fs::read_to_string(&machine.file).is_ok_and(|text| text.contains("# Written by Quorate"))
}

/// Writes a file that only the owner of the data directory can read.
pub(crate) fn write_secret(path: &Path, secret: &[u8], data_dir: &Path) -> Result<()> {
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
) -> Result<()> {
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
pub(crate) fn edit(
    machine: &Machine,
    change: impl FnOnce(&mut DocumentMut),
) -> Result<Zeroizing<String>> {
    let old = read(machine)?;
    let mut document = parse(&old)?;
    change(&mut document);
    replace(machine, &document.to_string())?;
    Ok(old)
}

/// Returns whether the only keystore is the one that `setup` or `join` created.
pub(crate) fn has_only_default_keystore(machine: &Machine) -> Result<bool> {
    let document = parse(&read(machine)?)?;
    Ok(node_toml::has_only_default_keystore(
        &document,
        &machine.beside("password"),
    ))
}

fn read(machine: &Machine) -> Result<Zeroizing<String>> {
    input::file(&machine.file, WRITTEN_BYTES_MAX).map_err(ExitError::io)
}

fn parse(text: &str) -> Result<DocumentMut> {
    // The full error quotes the line, which can contain a secret URL.
    text.parse::<DocumentMut>()
        .map_err(|error| ExitError::new(Exit::Config, error.message()))
}

/// Replaces the text of `node.toml`, if the new one is valid.
fn replace(machine: &Machine, new: &str) -> Result<()> {
    let file = fs::canonicalize(&machine.file).map_err(ExitError::io)?;
    let config =
        Config::parse(new, &machine.file).map_err(|error| ExitError::new(Exit::Config, error))?;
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
    put(&file, new.as_bytes(), mode, (Some(was.uid()), Some(group)))
}

/// Sets a top-level field of `node.toml`, after a question.
pub(crate) fn set(machine: &Machine, field: &str, value: &str, prompt: Prompt) -> Result<()> {
    let question = format!("Change `{field}` in {}?", machine.file.display());
    prompt.require(&question, "nothing was changed.")?;
    edit(machine, |document| node_toml::set(document, field, value)).map(drop)
}

/// Moves the node to a new address, if the old one is gone or `--address` names another. Returns whether it has.
pub(crate) async fn follow_address(
    machine: &Machine,
    place: &HostOptions,
    prompt: Prompt,
) -> Result<bool> {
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
    if !prompt.agrees(&format!(
        "This machine was at {old}, and is at {new} now. Tell the others?"
    ))? {
        return Ok(false);
    }

    edit(machine, |document| {
        node_toml::move_address(document, old, new)
    })?;
    machine.stop().await?;
    Ok(true)
}

/// Asks before a node restarts that the others need.
pub(crate) fn check_spare(status: &Status, prompt: Prompt) -> Result<()> {
    let is_needed = status.may_fail == Some(0) && status.nodes.len() > 1;
    if !is_needed {
        return Ok(());
    }

    let question = "No node may fail now, so signing may stop while this one restarts. Continue?";
    prompt.require(question, "nothing was changed.")
}
