//! The structure of `node.toml` as written, and the validation that turns it into a [`Config`].

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use rules::names::NodeName;
use serde::Deserialize;
use tezos::PublicKeyHash;

use super::address::{self, peers_address};
use super::checker::Checker;
use super::{
    Config, DEFAULT_CONFIG_PATH, HeartbeatUrl, Log, OPS_PORT, PowerSource, SignerApi, Snapshots,
    Times, keystore,
};
use crate::octez_node::OctezNode;

const PEERS_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7101);
const OPS_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), OPS_PORT);

/// The default in build 5d0fd31, where existing load balancers and Prometheus servers still expect
/// it. It collides with an octez-node on the same machine.
const OLD_OPS_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9732);

/// On Linux, `sun_path` holds 108 bytes including the terminating NUL.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Even required settings have defaults here, so that a missing one doesn't hide other errors.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawConfig {
    name: Option<NodeName>,
    baker: Option<PublicKeyHash>,
    data_dir: PathBuf,
    data_dir_survives_reboots: bool,
    #[serde(alias = "guard_path")]
    rollback_guard_file: Option<PathBuf>,
    audit_file: Option<PathBuf>,
    octez_node: Option<OctezNode>,
    heartbeat_url: Option<HeartbeatUrl>,
    power: Option<PowerSource>,
    peers: Peers,
    signer: SignerApi,
    ops: Ops,
    times: Times,
    #[serde(alias = "keys")]
    keystore: Vec<keystore::RawKeystore>,
    snapshots: Snapshots,
    log: Log,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Peers {
    #[serde(deserialize_with = "address::listen")]
    listen: Option<SocketAddr>,
    address: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Ops {
    #[serde(deserialize_with = "address::listen")]
    listen: Option<SocketAddr>,
}

impl RawConfig {
    /// Applies defaults, resolves paths and checks the settings against each other. The result is
    /// only meaningful if `checker` has no errors afterward.
    pub(super) fn validate(mut self, text: &str, file: &Path, checker: &mut Checker<'_>) -> Config {
        if self.data_dir.as_os_str().is_empty() {
            self.data_dir.push("/var/lib/quorate");
            checker.error(
                "data_dir",
                "is missing; set data_dir = \"/var/lib/quorate\"",
            );
        }

        let data_dir = checker.path(&self.data_dir);
        let backup_dir = if file == Path::new(DEFAULT_CONFIG_PATH) {
            "/var/lib/quorate-backups".into()
        } else {
            checker.path(Path::new("backups"))
        };
        if let Some(tls) = &mut self.signer.tls {
            tls.certificate = checker.path(&tls.certificate);
            tls.key = checker.path(&tls.key);
        }
        if let Some(PowerSource::File(path)) = &mut self.power {
            *path = checker.path(path);
        }

        self.signer.check_plain_http(checker);
        let rollback_guard_file = resolve_outside(
            self.rollback_guard_file,
            "rollback_guard_file",
            &data_dir,
            checker,
        );
        let audit_file = resolve_outside(self.audit_file, "audit_file", &data_dir, checker);
        let peers_listen = self.peers.listen.unwrap_or(PEERS_LISTEN);
        let peers_address = peers_address(self.peers.address, peers_listen, checker);
        self.times.resolve_device_timeout(checker);
        let keystores =
            keystore::check(self.keystore, &data_dir, self.times.device_timeout, checker);

        let config = Config {
            file: None,
            name: self.name,
            baker: self.baker,
            data_dir,
            backup_dir,
            data_dir_survives_reboots: self.data_dir_survives_reboots,
            rollback_guard_file,
            audit_file,
            octez_node: self.octez_node,
            heartbeat_url: self.heartbeat_url,
            power: self.power,
            peers_listen,
            peers_address,
            signer: self.signer,
            ops_listen: self.ops.listen.unwrap_or_else(|| default_ops_listen(text)),
            times: self.times,
            keystores,
            snapshots: self.snapshots,
            log: self.log,
        };
        check_consistency(&config, checker);
        config
    }
}

fn default_ops_listen(text: &str) -> SocketAddr {
    // Only files written for build 5d0fd31 use this name for `[[keystore]]`.
    if text.lines().any(|line| line.trim() == "[[keys]]") {
        OLD_OPS_LISTEN
    } else {
        OPS_LISTEN
    }
}

/// Resolves the path of an optional file that must survive the loss of `data_dir`.
fn resolve_outside(
    file: Option<PathBuf>,
    field: &str,
    data_dir: &Path,
    checker: &mut Checker<'_>,
) -> Option<PathBuf> {
    let path = checker.path(&file?);
    if path.starts_with(data_dir) {
        let text = format!(
            "{} is inside data_dir, so both could be lost together; use a file on another volume, \
             or remove the line",
            path.display()
        );
        checker.error(field, text);
    }
    Some(path)
}

fn check_consistency(config: &Config, checker: &mut Checker<'_>) {
    let device_timeout = config.devices().next().map(|device| device.timeout);
    config.times.check_order(device_timeout, checker);
    check_ports(config, checker);
    check_admin_socket_length(config, checker);

    // An invalid log level is reported along with other errors, but isn't fatal on its own.
    if checker.has_errors()
        && let Err(error) = &config.log.level
    {
        checker.error("log.level", error);
    }
}

fn check_admin_socket_length(config: &Config, checker: &mut Checker<'_>) {
    let length = config.admin_socket().as_os_str().len();
    if length > SOCKET_PATH_BYTES_MAX {
        let text = format!(
            "the admin socket's path would be {length} bytes long, more than the limit of \
             {SOCKET_PATH_BYTES_MAX}; use a directory with a shorter path"
        );
        checker.error("data_dir", text);
    }
}

fn check_ports(config: &Config, checker: &mut Checker<'_>) {
    let peers = ("peers.listen", config.peers_listen);
    let signer = ("signer.listen", config.signer.listen);
    let ops = ("ops.listen", config.ops_listen);

    let mut pairs = vec![(signer, peers), (ops, peers), (ops, signer)];
    for device in config.devices() {
        if let Some(socket) = device.address.socket()
            && socket.ip().is_loopback()
        {
            let upstream = ("the signer of a [[keystore]]", socket);
            pairs.extend([(peers, upstream), (signer, upstream), (ops, upstream)]);
        }
    }

    for ((field, address), (other_field, other)) in pairs {
        if addresses_collide(address, other) {
            let text = format!(
                "{address} is also used by {other_field} ({other}); give each listener its own \
                 port"
            );
            checker.error(field, text);
        }
    }
}

fn addresses_collide(first: SocketAddr, second: SocketAddr) -> bool {
    let ips_overlap =
        first.ip() == second.ip() || first.ip().is_unspecified() || second.ip().is_unspecified();
    ips_overlap && first.port() != 0 && first.port() == second.port()
}
