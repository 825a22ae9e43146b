//! Creates, starts and inspects a group of local node processes.

use client::{Client, Options};
use futures_util::future::try_join_all;
use node::admin::KeyReport;
use node::exit::ExitError;
use node::http_client;
use status::Status;
use tezos::{ChainId, Level, PublicKey};

use super::config::{self, Plan};
use super::deadline::{STEP_TIMEOUT, wait_for};
use super::keys;
use super::ports::Ports;
use super::process::NodeProcess;
use crate::Result;

/// A local cluster. Dropping it kills its nodes.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<NodeProcess>,
    keys: Vec<PublicKey>,
    /// The signature mode and the role to enroll the keys with.
    signatures: Option<&'static str>,
    role: Option<&'static str>,
}

impl Cluster {
    /// Prepares the cluster's files, reusing those of a previous run, without starting any node.
    pub async fn create(plan: &Plan) -> Result<Self> {
        let mut nodes = Vec::new();
        for (id, ports) in (1..).zip(Ports::plan(plan.signer_port, 3)?) {
            nodes.push(config::create_node(plan, id, ports)?);
        }

        Ok(Self {
            keys: keys::create(plan, &nodes).await?,
            nodes,
            signatures: plan.signatures,
            role: plan.role,
        })
    }

    /// Creates a cluster from configured nodes. The caller initializes them and provides any keys.
    pub const fn from_nodes(nodes: Vec<NodeProcess>) -> Self {
        Self {
            nodes,
            keys: Vec::new(),
            signatures: None,
            role: None,
        }
    }

    /// Starts and bootstraps the nodes, enrolls the keys, and waits until every node can sign.
    pub async fn start(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(NodeProcess::start)?;
        let members = self.members().await?;
        try_join_all(self.nodes.iter().map(|node| node.bootstrap(&members))).await?;

        // A restarted cluster takes a few seconds to elect a leader. Until then, a node's list of
        // keys can be stale, and we would try to enroll a key for the second time.
        self.wait_until_ready().await?;
        self.enroll().await?;
        self.wait_until_ready().await
    }

    /// Returns the nodes in order of their IDs.
    pub fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    /// Returns the IDs of the nodes that were started and aren't known to have exited.
    pub fn running(&self) -> Vec<u64> {
        self.nodes
            .iter()
            .filter(|node| node.pid().is_some())
            .map(NodeProcess::id)
            .collect()
    }

    /// Returns a node, to inspect it or run commands on it.
    pub fn get(&self, id: u64) -> Result<&NodeProcess> {
        self.nodes
            .iter()
            .find(|node| node.id() == id)
            .ok_or_else(|| unknown_node(id))
    }

    /// Returns a node, to start or kill it.
    pub fn node(&mut self, id: u64) -> Result<&mut NodeProcess> {
        self.nodes
            .iter_mut()
            .find(|node| node.id() == id)
            .ok_or_else(|| unknown_node(id))
    }

    /// Returns the enrolled keys, in the order of the curves.
    pub fn keys(&self) -> &[PublicKey] {
        &self.keys
    }

    /// Creates a client that tries these nodes in this order.
    pub fn client(&self, ids: &[u64]) -> Result<Client> {
        let endpoints = ids
            .iter()
            .filter_map(|id| self.get(*id).ok())
            .map(|node| node.signer_url().parse())
            .collect::<Result<_, _>>()
            .map_err(ExitError::failed)?;
        Client::new(endpoints, Options::default()).map_err(ExitError::failed)
    }

    /// Returns the status of the cluster, as a node sees it.
    pub async fn status(&self, id: u64) -> Result<Status> {
        self.get(id)?.admin()?.status().await
    }

    /// Returns all keys with their policies and high watermarks, as a node sees them.
    pub async fn key_reports(&self, id: u64) -> Result<Vec<KeyReport>> {
        Ok(self.get(id)?.admin()?.keys().await?.keys)
    }

    /// Returns the level above all watermarks on some chains, including those of previous runs.
    pub(super) async fn next_level(&self, is_relevant: impl Fn(ChainId) -> bool) -> Result<Level> {
        let reports = self.key_reports(self.leader().await?).await?;
        let highest = reports
            .iter()
            .filter_map(|key| key.enrolled.as_ref())
            .flat_map(|key| &key.watermarks)
            .filter(|watermark| is_relevant(watermark.chain))
            .map(|watermark| watermark.level)
            .max();

        let next = match highest {
            Some(level) => level.next(),
            None => Level::new(1),
        };
        next.ok_or_else(|| {
            ExitError::failed(
                "a test key has reached the highest possible level; create a new cluster with \
                 `--dir`",
            )
        })
    }

    /// Waits until all running nodes agree on a leader, and returns its ID.
    pub async fn leader(&self) -> Result<u64> {
        wait_for("a leader", STEP_TIMEOUT, || async {
            let mut leaders = Vec::new();
            for id in self.running() {
                let status = self.status(id).await;
                leaders.push(status.map_err(|error| error.to_string())?.leader);
            }

            match leaders.first() {
                Some(Some(leader)) if leaders.iter().all(|other| *other == Some(*leader)) => {
                    Ok(leader.0)
                }
                _ => Err(format!("the nodes report {leaders:?}")),
            }
        })
        .await
    }

    /// Waits until all running nodes can serve signing requests.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        self.nodes
            .iter_mut()
            .try_for_each(NodeProcess::check_running)?;
        self.wait_until_nodes_ready(&self.running()).await
    }

    /// Waits until these nodes can serve signing requests. Fails if one of them exits.
    pub async fn wait_until_nodes_ready(&mut self, ids: &[u64]) -> Result<()> {
        let http = http_client::builder()
            .timeout(STEP_TIMEOUT)
            .build()
            .map_err(ExitError::failed)?;

        for &id in ids {
            let node = self.node(id)?;
            let url = format!("{}/readyz", node.ops_url());
            let check = || async {
                http.get(&url)
                    .send()
                    .await
                    .and_then(reqwest::Response::error_for_status)
                    .map(drop)
                    .map_err(|error| error.to_string())
            };
            node.wait_for_step(&format!("node {id} to be ready"), check)
                .await?;
        }
        Ok(())
    }

    /// Waits until a newly started node responds.
    pub async fn wait_for_status(&mut self, id: u64) -> Result<Status> {
        let node = self.node(id)?;
        let admin = node.admin()?;
        let check = || async { admin.status().await.map_err(|error| error.to_string()) };
        node.wait_for_step(&format!("node {id} to respond"), check)
            .await
    }

    /// Waits until all nodes respond, and returns the arguments for `quorate cluster bootstrap`.
    pub async fn members(&mut self) -> Result<Vec<String>> {
        let mut members = Vec::new();
        for id in 1..=3 {
            members.push(self.wait_for_status(id).await?.facts.member);
        }
        Ok(members)
    }

    async fn enroll(&self) -> Result<()> {
        let [first, ..] = self.nodes.as_slice() else {
            return Ok(());
        };

        let missing = self.unenrolled_keys(first.id()).await?;
        try_join_all(missing.iter().map(|key| async move {
            let mut arguments = vec!["key", "enroll", key, "--yes", "--any-chain-from", "0"];
            // Tests and benchmarks also start 0.13.0, which refuses a tz3 key without this.
            arguments.extend(["--kind", "block,preattestation,attestation"]);
            if let Some(mode) = self.signatures {
                arguments.extend(["--signatures", mode]);
            }
            if let Some(role) = self.role {
                arguments.extend(["--role", role]);
            }
            first.run(&arguments).await
        }))
        .await?;

        // A follower can apply the enrollment some time after the command has returned.
        for node in &self.nodes {
            wait_for("the keys to reach every node", STEP_TIMEOUT, || async {
                match self.unenrolled_keys(node.id()).await {
                    Ok(missing) if missing.is_empty() => Ok(()),
                    Ok(missing) => Err(format!("node {} is missing {missing:?}", node.id())),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the keys that are not enrolled yet, as a node sees them.
    async fn unenrolled_keys(&self, id: u64) -> Result<Vec<String>> {
        let reports = self.key_reports(id).await?;
        let enrolled: Vec<&PublicKey> = reports
            .iter()
            .filter(|report| report.enrolled.is_some())
            .map(|report| &report.public_key)
            .collect();

        Ok(self
            .keys
            .iter()
            .filter(|key| !enrolled.contains(key))
            .map(ToString::to_string)
            .collect())
    }
}

fn unknown_node(id: u64) -> ExitError {
    ExitError::failed(format!("there is no node {id}"))
}
