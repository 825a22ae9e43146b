//! Describes a local cluster, and creates each node's configuration and data directory.

use std::path::{Path, PathBuf};

use node::config::Config;
use node::exit::ExitError;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::disk;

use super::ports::Ports;
use super::process::NodeProcess;
use super::token;
use crate::Result;

/// What kind of cluster to create, and where.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The absolute path of the directory for all of the cluster's files.
    pub dir: PathBuf,
    /// The path of the `quorate` executable.
    pub program: PathBuf,
    /// The signer port of node 1. The other ports follow; 0 chooses free ones.
    pub signer_port: u16,
    /// The cluster gets a key on each of these curves, unless it already has one.
    pub curves: Vec<tezos::Curve>,
    /// The signature mode, as passed to `quorate key enroll --signatures`, or `None` for the default.
    pub signatures: Option<&'static str>,
    /// The keys' role, as passed to `quorate key enroll --role`, or `None` for the default.
    pub role: Option<&'static str>,
    /// The IDs of the nodes that keep their keys in a SoftHSM token.
    pub tokens: Vec<u64>,
    /// Additional settings for every `node.toml`, such as `times.heartbeat_ms = 50`.
    pub settings: &'static str,
}

/// Writes the `node.toml` of a node, and creates its data directory if there is none.
pub(super) fn create_node(plan: &Plan, id: u64, ports: Ports) -> Result<NodeProcess> {
    let dir = plan.dir.join(format!("node{id}"));
    disk::create_dir(&dir).map_err(ExitError::failed)?;
    let ports = available_ports(&dir.join("node.toml"), ports)?;
    let node = NodeProcess::new(id, &plan.program, dir, ports);

    let keystores = if plan.tokens.contains(&id) {
        token::keystores(&node)?
    } else {
        String::new()
    };
    write(&node, plan.settings, &keystores)?;

    match DataDir::create(&node.data_dir()) {
        Ok(_) | Err(DataDirError::Exists { .. }) => Ok(node),
        Err(error) => Err(error.into()),
    }
}

/// Writes the `node.toml` of a node. `settings` contains extra lines with dotted keys, and
/// `keystores` contains extra `[[keystore]]` tables. Nodes in sibling directories share a password
/// file.
pub fn write(node: &NodeProcess, settings: &str, keystores: &str) -> Result<()> {
    let Ports { signer, peers, ops } = node.ports();
    let text = format!(
        "# `quorate dev` writes this file at every start. \
         deploy/node.toml explains the settings.\n\
         data_dir = \"data\"\n\
         peers.listen = \"127.0.0.1:{peers}\"\n\
         signer.listen = \"127.0.0.1:{signer}\"\n\
         ops.listen = \"127.0.0.1:{ops}\"\n\
         {settings}\n\n\
         [[keystore]]\nbackend = \"file\"\npassword_file = \"../password\"\n{keystores}"
    );
    disk::write_atomically(&node.config(), &[text.as_bytes()]).map_err(ExitError::failed)
}

/// Checks that a node can listen on its ports. An existing node keeps its peer port, because
/// the other nodes have stored it.
fn available_ports(config: &Path, mut ports: Ports) -> Result<Ports> {
    let exists = config.exists();
    if exists {
        let config = Config::load(config)?;
        ports.peers = config.peers_listen.port();
    }

    let Some((port, error)) = ports.unavailable() else {
        return Ok(ports);
    };
    let alternative = if exists && port == ports.peers {
        "create a new cluster with `--dir`"
    } else {
        "choose free ports with `--signer-port 0`"
    };
    Err(ExitError::failed(format!(
        "port {port} is not available: {error}; stop the program that uses it, or {alternative}"
    )))
}
