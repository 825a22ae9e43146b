//! Finds the name and the address of this machine, and writes its `node.toml`.

use std::fs::{self, DirBuilder, Permissions};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use raft_store::disk;
use tezos::PublicKeyHash;
use toml::Value;
use zeroize::Zeroizing;

use super::talk;
use crate::cli::machine::{Machine, run};
use crate::cli::user::PACKAGE_DIR;
use crate::config::{Config, node_name};
use crate::exit::{Exit, ExitError};
use crate::input::{self, WRITTEN_BYTES_MAX};
use crate::octez_node::OctezNode;

pub(super) const PEERS_PORT: u16 = 7101;

#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// IP address of this machine, in the private network of your nodes and your baker
    #[arg(long, value_name = "IP", value_parser = own_address)]
    pub(super) address: Option<IpAddr>,
    /// Name of this node. Default: the host name, or n1, n2 and so on
    #[arg(long, value_parser = node_name)]
    pub(super) name: Option<String>,
}

impl Place {
    /// Returns the name that this machine would like to have.
    pub(super) fn wish(&self) -> Option<String> {
        let system = rustix::system::uname();
        let host = system.nodename().to_string_lossy();
        let host = node_name(host.split('.').next().unwrap_or_default()).ok();
        let says_nothing = ["debian", "localhost", "raspberrypi", "ubuntu"];
        self.name
            .clone()
            .or(host.filter(|host| !says_nothing.contains(&host.as_str())))
    }

    /// Returns the address, if there is no doubt: the only private one, or the one on the way to the octez-node.
    pub(super) fn found(&self, octez_node: Option<&OctezNode>) -> Option<IpAddr> {
        let all = private_addresses();
        let on_the_way = || {
            let url = reqwest::Url::parse(&octez_node?.name()).ok()?;
            let to = url
                .socket_addrs(|| None)
                .ok()?
                .into_iter()
                .find(|to| is_private(to.ip()))?;
            address_towards(to).filter(|address| all.contains(address))
        };
        self.address
            .or(all.first().copied().filter(|_| all.len() == 1))
            .or_else(on_the_way)
    }

    pub(super) async fn address(
        &self,
        octez_node: Option<&OctezNode>,
    ) -> Result<IpAddr, ExitError> {
        match (self.found(octez_node), private_addresses()) {
            (Some(address), _) => Ok(address),
            (None, all) if all.is_empty() => Err(public()),
            (None, all) => {
                let question = format!(
                    "This machine has {}. Which one can the others reach?\nAddress",
                    talk::and(all)
                );
                talk::ask(&question, None, "--address IP", async |text| {
                    own_address(text)
                })
                .await
            }
        }
    }
}

fn own_address(text: &str) -> Result<IpAddr, ExitError> {
    let address = text.trim_matches(['[', ']']).parse().ok();
    let own = address.filter(|address: &IpAddr| is_own(*address) && !address.is_unspecified());
    own.ok_or_else(|| {
        ExitError::failed("this is no IP address of this machine; `hostname -I` lists them")
    })
}

pub(super) fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Returns the address that this machine uses to reach another one. Nothing is sent.
pub(super) fn address_towards(other: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if other.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
    .ok()?;
    socket
        .connect(other)
        .and_then(|()| socket.local_addr())
        .ok()
        .map(|own| own.ip())
}

fn private_addresses() -> Vec<IpAddr> {
    let all = run(Command::new("hostname").arg("-I")).unwrap_or_default();
    let all = all
        .split_whitespace()
        .filter_map(|address| address.parse().ok());
    all.filter(|address| is_private(*address)).collect()
}

/// Returns whether the internet has no route to an address. Tailscale uses 100.64.0.0/10.
fn is_private(address: IpAddr) -> bool {
    match address {
        _ if address.is_loopback() => true,
        IpAddr::V4(v4) => {
            v4.is_private()
                || v4.is_link_local()
                || v4.is_documentation()
                || matches!(v4.octets(), [100, 64..128, ..] | [198, 18..20, ..])
        }
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

fn public() -> ExitError {
    let what = "on a public address, everybody could ask this node for signatures.\n\
        Connect your machines and your baker in a private network, such as WireGuard,\n\
        and use its addresses. For HTTPS instead, see /usr/share/doc/quorate/by-hand.md.";
    ExitError::new(Exit::Config, what)
}

/// Checks that a new node may listen on this address.
pub(super) fn check_address(address: IpAddr) -> Result<(), ExitError> {
    if !is_private(address) {
        return Err(public());
    }
    let mut ports = [PEERS_PORT, 6732, 7201].into_iter();
    ports.find(|port| TcpListener::bind((address, *port)).is_err()).map_or(Ok(()), |port| {
        Err(ExitError::failed(format!(
            "another program uses port {port} of {address}; `ss -ltp` shows which.\nStop it, or let it listen only on 127.0.0.1. Nothing was changed."
        )))
    })
}

/// Writes the first `node.toml` of a machine, and its password.
pub(super) fn write(
    machine: &Machine,
    name: &str,
    address: IpAddr,
    octez_node: Option<&OctezNode>,
    baker: Option<PublicKeyHash>,
) -> Result<(), ExitError> {
    let at = |port| Some(SocketAddr::new(address, port).to_string());
    let data_dir = if machine.is_installed() {
        PACKAGE_DIR
    } else {
        "data"
    };
    let password = machine.beside("password");
    let line = |(field, value, comment): (&str, Option<String>, &str)| {
        let setting = value.map(|value| format!("{field} = {}", Value::String(value)));
        setting
            .map(|setting| format!("{setting:<39} # {comment}\n"))
            .unwrap_or_default()
    };
    let settings = [
        (
            "name",
            Some(name.to_owned()),
            "what the other nodes call this one",
        ),
        (
            "data_dir",
            Some(data_dir.to_owned()),
            "never copy or restore it",
        ),
        (
            "octez_node",
            octez_node.map(OctezNode::setting),
            "tells the level of the chain",
        ),
        (
            "baker",
            baker.map(|baker| baker.to_string()),
            "`quorate check` compares its keys with the chain",
        ),
        (
            "peers.address",
            at(PEERS_PORT),
            "where the other nodes reach this one",
        ),
        (
            "peers.listen",
            at(PEERS_PORT),
            "only in the private network",
        ),
        ("signer.listen", at(6732), "for your baker"),
        (
            "signer.allow_plain_http",
            Some("anyone".to_owned()),
            "because that address is private",
        ),
        ("ops.listen", at(7201), "the page for your browser"),
    ];
    let text = format!(
        "# Written by Quorate; you may change it. All settings: /usr/share/doc/quorate/node.toml\n{}\n[[keystore]]\nbackend = \"file\"\n{}",
        settings.map(line).concat(),
        line((
            "password_file",
            Some(password.display().to_string()),
            "random, encrypts the key files of this machine only"
        )),
    );
    Config::parse(&text, &machine.file)
        .map_err(|error| ExitError::new(Exit::Config, error))?
        .check_disks()?;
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
    // The address of an octez-node may have a password.
    let is_secret = octez_node.is_some_and(|node| !node.setting().ends_with(&node.name()));
    let group = fs::metadata(password).map(|password| password.gid()).ok();
    put(
        &machine.file,
        text.as_bytes(),
        if is_secret { 0o640 } else { 0o644 },
        (None, group),
    )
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
        chown(&staged, user, group)?;
        fs::set_permissions(&staged, Permissions::from_mode(mode))?;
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
    Config::parse(&new, &machine.file).map_err(|error| ExitError::new(Exit::Config, error))?;
    let was = fs::metadata(&file).map_err(ExitError::io)?;
    put(
        &file,
        new.as_bytes(),
        was.mode(),
        (Some(was.uid()), Some(was.gid())),
    )?;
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
    talk::require(&question, yes, "nothing was changed.").await?;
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
    let Ok(old) = config.peers_address.parse().map(|old: SocketAddr| old.ip()) else {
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
    if !talk::agrees(
        &format!("This machine was at {old}, and is at {new} now. Tell the others?"),
        yes,
    )
    .await?
    {
        return Ok(false);
    }
    let start = |address| {
        format!(
            "\"{}",
            SocketAddr::new(address, 0)
                .to_string()
                .trim_end_matches('0')
        )
    };
    edit(machine, |text| text.replace(&start(old), &start(new)))?;
    machine.stop().await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    #[test]
    fn plain_http_is_never_opened_to_the_internet() {
        for address in [
            "8.8.8.8",
            "172.32.0.1",
            "100.128.0.1",
            "2a01:4f8::1",
            "0.0.0.0",
            "::",
        ] {
            assert_eq!(
                super::check_address(address.parse().unwrap()),
                Err(super::public())
            );
        }
        for address in ["10.0.0.1", "192.168.1.2", "100.101.1.1", "fd00::1"] {
            assert!(super::is_private(address.parse().unwrap()));
        }
    }
}
