//! What to create, and the files that a node needs before its first start.

use std::path::PathBuf;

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
    /// The absolute path of the directory that has all files of the cluster.
    pub dir: PathBuf,
    /// The path of `quorate`.
    pub program: PathBuf,
    /// The signer port of node 1. The other ports follow; 0 chooses free ones.
    pub signer_port: u16,
    /// The curves to create one key for each.
    pub curves: Vec<tezos::Curve>,
    /// `--signatures` of `quorate key enroll`.
    pub signatures: &'static str,
    /// The ids of the nodes that have their keys in a SoftHSM token.
    pub tokens: Vec<u64>,
    /// More settings for every `node.toml`, such as `times.heartbeat_ms = 50`.
    pub settings: &'static str,
}

/// Writes the `node.toml` of a node, and creates its data directory if there is none.
pub(super) fn create_node(plan: &Plan, id: u64, ports: Ports) -> Result<NodeProcess> {
    let dir = plan.dir.join(format!("node{id}"));
    disk::create_dir(&dir).map_err(ExitError::failed)?;
    let ports = available_ports(&dir.join("node.toml"), ports)?;
    let node = NodeProcess::new(id, &plan.program, dir, ports);
    let tokens = match plan.tokens.contains(&id) {
        true => token::keystores(&node)?,
        false => String::new(),
    };
    write(&node, plan.settings, &tokens)?;
    match DataDir::create(&node.data_dir()) {
        Ok(_) | Err(DataDirError::Exists { .. }) => Ok(node),
        Err(error) => Err(error.into()),
    }
}

/// Writes the `node.toml` of a node. `settings` contains extra lines with dotted keys, and
/// `keystores` contains extra `[[keystore]]` tables. Nodes in sibling directories share a password file.
pub fn write(node: &NodeProcess, settings: &str, keystores: &str) -> Result<()> {
    let Ports { signer, peers, ops } = node.ports();
    let text = format!(
        "# `quorate dev` writes this file at every start. deploy/node.toml explains the settings.\n\
         data_dir = \"data\"\n\
         peers.listen = \"127.0.0.1:{peers}\"\n\
         signer.listen = \"127.0.0.1:{signer}\"\n\
         ops.listen = \"127.0.0.1:{ops}\"\n\
         {settings}\n\n\
         [[keystore]]\nbackend = \"file\"\npassword_file = \"../password\"\n{keystores}"
    );
    disk::write_atomically(&node.config(), &[text.as_bytes()]).map_err(ExitError::failed)
}

/// Checks that a node can listen on its ports. The peers port of an existing node stays, because
/// the other nodes have stored it.
fn available_ports(config: &std::path::Path, mut ports: Ports) -> Result<Ports> {
    let exists = config.exists();
    if exists {
        let config = Config::load(config)?;
        ports.peers = config.peers_listen.port();
    }
    let Some((port, error)) = ports.unavailable() else {
        return Ok(ports);
    };
    let other = match exists && port == ports.peers {
        true => "create a new cluster with `--dir`",
        false => "choose free ports with `--signer-port 0`",
    };
    Err(ExitError::failed(format!(
        "port {port} is not available: {error}; stop the program that uses it, or {other}"
    )))
}
