//! A cluster of three nodes on this machine.

use std::time::Duration;

use client::{Client, Options};
use futures_util::future::try_join_all;
use node::admin::KeyReport;
use node::exit::ExitError;
use node::http_client;
use status::Status;
use tezos::PublicKey;
use tokio::time::sleep;

use super::config::{self, Plan};
use super::deadline::{Deadline, POLL, wait_for};
use super::keys;
use super::ports::Ports;
use super::process::NodeProcess;
use crate::local::AdminClient;

/// A cluster of three nodes. Dropping it kills them.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<NodeProcess>,
    keys: Vec<PublicKey>,
    signatures: &'static str,
}

/// The limit for each step. They take a second or two, and longer on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(30);

impl Cluster {
    /// Creates the files of the cluster, and keeps those of an earlier run. Starts no node.
    pub async fn create(plan: &Plan) -> Result<Self, ExitError> {
        let ports = (1..).zip(Ports::plan(plan.signer_port, 3)?);
        let nodes = ports.map(|(id, ports)| config::create_node(plan, id, ports));
        let nodes: Vec<NodeProcess> = nodes.collect::<Result<_, _>>()?;
        Ok(Self { keys: keys::create(plan, &nodes).await?, nodes, signatures: plan.signatures })
    }

    /// Starts the nodes, bootstraps the cluster and enrolls its keys. Waits until all nodes can sign.
    pub async fn start(&mut self) -> Result<(), ExitError> {
        self.nodes.iter_mut().try_for_each(NodeProcess::start)?;
        let mut command = vec!["cluster".to_owned(), "bootstrap".to_owned()];
        for id in 1..=3 {
            command.push(self.first_status(id).await?.facts.member);
        }
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        try_join_all(self.nodes.iter().map(|node| node.run(&command))).await?;
        self.enroll().await?;
        self.ready().await
    }

    /// Returns the nodes, by id.
    pub fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    /// Returns a node, to start or kill it.
    pub fn node(&mut self, id: u64) -> Result<&mut NodeProcess, ExitError> {
        let node = self.nodes.iter_mut().find(|node| node.id() == id);
        node.ok_or_else(|| no_node(id))
    }

    /// Returns the enrolled keys, in the order of the curves.
    pub fn keys(&self) -> &[PublicKey] {
        &self.keys
    }

    /// Creates a client that tries these nodes in this order.
    pub fn client(&self, ids: &[u64]) -> Result<Client, ExitError> {
        let node = |id: &u64| self.nodes.iter().find(|node| node.id() == *id);
        let urls = ids.iter().filter_map(node).map(NodeProcess::signer_url);
        let endpoints = urls.map(|url| url.parse()).collect::<Result<_, _>>();
        let endpoints = endpoints.map_err(ExitError::failed)?;
        Client::new(endpoints, Options::default()).map_err(ExitError::failed)
    }

    /// Returns the status of the cluster, as a node sees it.
    pub async fn status(&self, id: u64) -> Result<Status, ExitError> {
        self.admin(id)?.status().await
    }

    /// Returns all keys with their policies and high watermarks, as a node has them.
    pub async fn key_reports(&self, id: u64) -> Result<Vec<KeyReport>, ExitError> {
        Ok(self.admin(id)?.keys().await?.keys)
    }

    /// Waits until all running nodes have the same leader, and returns its id.
    pub async fn leader(&self) -> Result<u64, ExitError> {
        wait_for("a leader", STEP_MAX, || async {
            let mut leaders = Vec::new();
            for node in self.running() {
                let status = self.status(node.id()).await;
                leaders.push(status.map_err(|error| error.to_string())?.leader);
            }
            match leaders.first() {
                Some(Some(leader)) if leaders.iter().all(|other| *other == Some(*leader)) => Ok(*leader),
                _ => Err(format!("the nodes report {leaders:?}")),
            }
        })
        .await
    }

    /// Waits until all running nodes can serve signing requests.
    pub async fn ready(&mut self) -> Result<(), ExitError> {
        self.nodes.iter_mut().try_for_each(NodeProcess::check_running)?;
        let http = http_client::builder().timeout(STEP_MAX).build().map_err(ExitError::failed)?;
        for node in self.running() {
            let url = format!("{}/readyz", node.ops_url());
            wait_for(&format!("node {} to be ready", node.id()), STEP_MAX, || async {
                let response = http.get(&url).send().await.and_then(reqwest::Response::error_for_status);
                response.map(drop).map_err(|error| error.to_string())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until a node that was just started answers.
    async fn first_status(&mut self, id: u64) -> Result<Status, ExitError> {
        let deadline = Deadline::after(STEP_MAX);
        loop {
            self.node(id)?.check_running()?;
            match self.status(id).await {
                Ok(status) => return Ok(status),
                Err(error) if deadline.passed() => return Err(error),
                Err(_) => sleep(POLL).await,
            }
        }
    }

    async fn enroll(&self) -> Result<(), ExitError> {
        let [first, ..] = self.nodes.as_slice() else {
            return Ok(());
        };
        let missing = self.not_enrolled(first.id()).await?;
        let enrolled = missing.iter().map(|key| async move {
            let command = ["key", "enroll", key, "--yes", "--any-chain-from", "0"];
            let options = ["--signatures", self.signatures];
            first.run(&[&command[..], &options].concat()).await
        });
        try_join_all(enrolled).await?;
        for node in &self.nodes {
            wait_for("all nodes to know the keys", STEP_MAX, || async {
                match self.not_enrolled(node.id()).await {
                    Ok(missing) if missing.is_empty() => Ok(()),
                    Ok(missing) => Err(format!("node {} does not know {missing:?}", node.id())),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the keys that are not enrolled yet, as a node has them.
    async fn not_enrolled(&self, id: u64) -> Result<Vec<String>, ExitError> {
        let reports = self.key_reports(id).await?;
        let enrolled = |key: &&PublicKey| {
            let mut reports = reports.iter();
            reports.any(|report| report.public_key == **key && report.enrolled.is_some())
        };
        let missing = self.keys.iter().filter(|key| !enrolled(key));
        Ok(missing.map(ToString::to_string).collect())
    }

    fn running(&self) -> impl Iterator<Item = &NodeProcess> {
        self.nodes.iter().filter(|node| node.pid().is_some())
    }

    fn admin(&self, id: u64) -> Result<AdminClient, ExitError> {
        let node = self.nodes.iter().find(|node| node.id() == id);
        let socket = node.ok_or_else(|| no_node(id))?.data_dir().join("admin.sock");
        AdminClient::new(&socket, STEP_MAX)
    }
}

fn no_node(id: u64) -> ExitError {
    ExitError::failed(format!("there is no node {id}"))
}
