//! The configuration of one node, `node.toml`.
//!
//! Anything that all nodes must agree on, such as the enrolled keys, is part of the replicated
//! state instead, so that it can't differ between nodes.
//!
//! **Invariant:** no setting disables durability or the high watermarks (R7).

mod address;
mod checker;
mod diagnostics;
mod disks;
mod heartbeat;
mod keystore;
mod load;
mod log;
mod normalize;
mod power;
mod raw;
mod scope;
mod signer;
mod snapshots;
mod times;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::PathBuf;

use raft_store::data_dir::layout;
use rules::names::{Address, NodeName};
use tezos::PublicKeyHash;
use tezos::sanitize::shell_quote;

pub use diagnostics::{Diagnostic, Diagnostics};
pub use disks::PARENT_PID_VARIABLE;
pub use heartbeat::HeartbeatUrl;
pub use keystore::SEALING_KEY;
pub use keystore::{
    DeviceConfig, KeyLocation, KeystoreConfig, PasswordSource, SignerAddress, TokenSource,
};
pub use log::{Log, LogFormat};
pub use power::{PowerSource, Ups};
pub use scope::{EqualSettings, Fingerprints};
pub use signer::{Limits, PlainHttp, SignerApi, TlsFiles};
pub use snapshots::Snapshots;
pub use times::Times;
pub(crate) use times::{MONITOR_POLLS_PER_MINUTE, RTT_MAX, plus_round_trips};

use crate::octez_node::OctezNode;

/// The default path of the configuration file.
pub const DEFAULT_CONFIG_PATH: &str = "/etc/quorate/node.toml";

/// The default port for health checks and metrics.
pub const OPS_PORT: u16 = 7201;

/// A validated configuration, with defaults applied and paths resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The file that this was loaded from, unless it can't be read again, like a pipe.
    pub file: Option<PathBuf>,
    /// The name shown in status output.
    pub name: Option<NodeName>,
    /// The address of the baker, whose keys `quorate check` compares with the chain.
    pub baker: Option<PublicKeyHash>,
    pub data_dir: PathBuf,
    /// `/var/lib/quorate-backups` for the default configuration file, and otherwise `backups` next
    /// to the file.
    pub backup_dir: PathBuf,
    /// The operator's assurance that the data directory is durable, for file systems where Quorate
    /// can't tell.
    pub data_dir_survives_reboots: bool,
    /// A copy of the rollback guard on another volume.
    pub rollback_guard_file: Option<PathBuf>,
    pub audit_file: Option<PathBuf>,
    /// The octez-node to query for the chain head and the mempool.
    pub octez_node: Option<OctezNode>,
    /// Where the leader sends monitoring pings.
    pub heartbeat_url: Option<HeartbeatUrl>,
    /// Where to read whether this machine runs on a battery.
    pub power: Option<PowerSource>,
    /// The address to listen on for other nodes. Default `0.0.0.0:7101`.
    pub peers_listen: SocketAddr,
    /// The address that other nodes connect to, `host:port`.
    pub peers_address: Address,
    /// The HTTP API for bakers.
    pub signer: SignerApi,
    /// The address for health checks and metrics. Default `127.0.0.1:7201`.
    pub ops_listen: SocketAddr,
    pub times: Times,
    /// A node without keystores still votes, stores the log and forwards requests.
    pub keystores: Vec<KeystoreConfig>,
    pub snapshots: Snapshots,
    pub log: Log,
}

impl Config {
    /// Returns the upstream signers that this node uses.
    pub fn devices(&self) -> impl Iterator<Item = &DeviceConfig> {
        self.keystores.iter().filter_map(KeystoreConfig::device)
    }

    pub fn admin_socket(&self) -> PathBuf {
        self.data_dir.join(layout::ADMIN_SOCKET)
    }

    /// Returns the chain that the chain monitor watches, if there is one.
    pub fn monitored_chain(&self) -> Option<tezos::ChainId> {
        Some(self.octez_node.as_ref()?.chain())
    }

    /// Returns the address at which other machines reach the signer API. It uses the host from
    /// `peers.address`, unless the API listens on an interface of its own.
    pub fn signer_address(&self) -> Address {
        let listen = self.signer.listen;
        let ip = listen.ip();
        let has_own_interface = !ip.is_unspecified() && ip != self.peers_listen.ip();
        // A loopback address counts only if the peer port uses loopback too, as in a local cluster.
        let is_reachable = !ip.is_loopback() || self.peers_listen.ip().is_loopback();
        if has_own_interface && is_reachable {
            return listen.into();
        }

        format!("{}:{}", self.peers_address.host(), listen.port())
            .parse()
            .unwrap_or_else(|_| listen.into())
    }

    /// Returns the `quorate connect` command to run on the baker host.
    pub fn connect_command(&self) -> String {
        let address = self.signer_address();
        // `connect` takes the ops port, not the signer port, and assumes the default if there is
        // none. Before a port, an IPv6 host needs brackets, which a shell would treat as a glob.
        match self.ops_listen.port() {
            OPS_PORT => format!("quorate connect {}", address.bare_host()),
            port => format!(
                "quorate connect {}",
                shell_quote(format!("{}:{port}", address.host()))
            ),
        }
    }
}
