//! An additional node, for tests that replace a node or grow or recover a cluster.

use std::fs;
use std::path::Path;

use cli::dev::ports::Ports;
use cli::dev::process::NodeProcess;
use client::{Client, Options};
use status::{NodeReport, Status};
use test_kit::wait_for;

use crate::support::world::{PATIENCE, World, print_log, quorate};

pub(crate) struct NewNode {
    pub(crate) process: NodeProcess,
    /// The address and fingerprint that `quorate init` printed.
    pub(crate) member: String,
}

/// Writes the configuration of the node `id` in `dir`.
pub(crate) fn configure(id: u64, dir: &Path) -> NodeProcess {
    let ports = Ports::plan(0, 1).unwrap().remove(0);
    let home = dir.join(format!("node{id}"));
    fs::create_dir_all(&home).unwrap();

    let text = format!(
        "data_dir = \"data\"\npeers.listen = \"127.0.0.1:{}\"\nsigner.listen = \"127.0.0.1:{}\"\n\
         ops.listen = \"127.0.0.1:{}\"\n[[keystore]]\nbackend = \"file\"\n\
         password_file = \"../password\"\n",
        ports.peers, ports.signer, ports.ops
    );
    fs::write(home.join("node.toml"), text).unwrap();

    NodeProcess::new(id, quorate().as_ref(), home, ports)
}

impl NewNode {
    /// Creates the node `id` in `dir`, and starts it with a copy of `keys`. With `join`, it will
    /// join the cluster of these members.
    pub(crate) async fn start(id: u64, dir: &Path, keys: &Path, join: &[String]) -> Self {
        let process = configure(id, dir);
        let mut init = vec!["init"];
        init.extend(join.iter().flat_map(|member| ["--join", member]));
        let member = process.run(&init).await.unwrap();
        Self::start_with_keys(process, member, keys).await
    }

    /// Starts a node that `quorate init` created, with a copy of `keys`.
    pub(crate) async fn start_with_keys(
        mut process: NodeProcess,
        member: String,
        keys: &Path,
    ) -> Self {
        let keys_dir = process.data_dir().join("keys");
        for key in fs::read_dir(keys).unwrap() {
            let key = key.unwrap();
            fs::copy(key.path(), keys_dir.join(key.file_name())).unwrap();
        }

        process.start().unwrap();
        let node = Self { process, member };
        node.run_with_retry(&["status"]).await;
        node
    }

    /// Returns a client that connects only to this node.
    pub(crate) fn client(&self) -> Client {
        let url = self.process.signer_url().parse().unwrap();
        Client::new(vec![url], Options::default()).unwrap()
    }

    /// Runs a command until it succeeds, and returns its output.
    pub(crate) async fn run_with_retry(&self, command: &[&str]) -> String {
        let run = || async {
            let result = self.process.run(command).await;
            result.map_err(|error| error.to_string())
        };
        wait_for("a command to succeed", PATIENCE, run)
            .await
            .unwrap()
    }
}

impl Drop for NewNode {
    fn drop(&mut self) {
        if std::thread::panicking() {
            print_log(&self.process);
        }
    }
}

/// Creates a new node with the keys of `world`, which will join its cluster.
pub(crate) async fn new_node(world: &World, id: u64) -> NewNode {
    let status = match world.cluster.status(1).await {
        Ok(status) => status,
        Err(_) => world.cluster.status(2).await.unwrap(),
    };
    let keys = world.node(1).data_dir().join("keys");
    NewNode::start(id, world.dir(), &keys, &members(&status)).await
}

/// Returns the members in the format that `quorate init --join` expects.
pub(crate) fn members(status: &Status) -> Vec<String> {
    let member = |node: &NodeReport| format!("{}#{}", node.address, node.fingerprint);
    status.nodes.iter().map(member).collect()
}
