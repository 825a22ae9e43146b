//! Gathers the status of the local node, and of every cluster that this host bakes with.
//!
//! Each [connection](Connection) includes the load balancer through which this host's baker reaches
//! its cluster.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use futures_util::future::{join, join_all};
use node::config::Config;
use node::exit::ExitError;
use status::{Overview, Problem, Severity, Status};
use tokio::time::{Instant, sleep, timeout};

use super::check::finding::{Finding, LocalCode};
use super::check::host::Host;
use super::check::load_balancer::{self, ManagedBy};
use super::check::{outage, restart};
use crate::Result;
use crate::baker_host::connection::Connection;
use crate::baker_host::health::Health;
use crate::baker_host::nodes::{self, NoRoster};
use crate::local::AdminClient;
use crate::local::machine::Machine;

/// How long to wait for nodes that are still connecting, or testing a new key.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a hung node can keep an outdated screen in front of someone who is watching.
const WATCH_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
pub(crate) enum Mode {
    /// Wait for the status to settle.
    Once,
    /// Return promptly, because another update will follow.
    Watch,
}

impl Mode {
    /// Applies in addition to each request's own timeout.
    const fn time_limit(self) -> Duration {
        match self {
            Self::Once => Duration::MAX,
            Self::Watch => WATCH_TIMEOUT,
        }
    }
}

pub(crate) struct HostStatus {
    /// `None` on a host that only bakes.
    pub(crate) node: Option<NodeStatus>,
    pub(crate) clusters: Vec<ClusterStatus>,
    /// Connections whose files can't be read.
    pub(crate) unreadable: Vec<Problem>,
}

pub(crate) enum NodeStatus {
    Running(Box<Overview>),
    Down(Problem),
}

/// A cluster as its baker host sees it.
pub(crate) struct ClusterStatus {
    pub(crate) signer_url: String,
    /// `None` if no node responds.
    pub(crate) health: Option<Health>,
    /// What keeps this host from using the cluster.
    pub(crate) problems: Vec<Problem>,
}

impl HostStatus {
    pub(crate) async fn gather(machine: &Machine, mode: Mode) -> Result<Self> {
        let mut host = Host::inspect(machine);

        // On a host that is neither a node nor a baker host, the missing configuration is the
        // error.
        let mut node = None;
        if host.expects_node || !host.is_baker_host() {
            let config = machine
                .config()
                .map_err(|error| with_baker_advice(error, &host))?;
            let mut status = node_status(machine, &config, mode).await?;

            // A running node shows its own cluster, so only the load balancer is left to test.
            if let NodeStatus::Running(overview) = &mut status {
                let to_own_cluster = host
                    .connections
                    .extract_if(.., |connection| includes_node(connection, &config));
                for connection in to_own_cluster {
                    let url = connection.frontend().url;
                    if let Err(finding) = probe_load_balancer(&url, mode).await {
                        overview.add_problem(finding.problem);
                    }
                }
            }
            node = Some(status);
        }

        let clusters = host
            .connections
            .iter()
            .map(|connection| cluster_status(machine, connection, mode));
        Ok(Self {
            node,
            clusters: join_all(clusters).await,
            unreadable: host
                .unreadable
                .into_iter()
                .map(|finding| finding.problem)
                .collect(),
        })
    }

    /// Returns whether we got a status, good or bad. Scripts rely on this to wait for a node, so
    /// nothing else counts if the host has one.
    pub(crate) fn is_available(&self) -> bool {
        match &self.node {
            Some(node) => matches!(node, NodeStatus::Running(_)),
            None => {
                self.unreadable.is_empty()
                    && self.clusters.iter().all(|cluster| cluster.health.is_some())
            }
        }
    }
}

/// Returns the status once the nodes have reported what they can do. Right after a start or a new
/// key, it would look worse than it is.
pub(crate) async fn wait_for_settled_status(node: &AdminClient) -> Result<Status> {
    let started = Instant::now();
    loop {
        let status = node.status().await?;
        if !status.settling || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(status);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A host without a node or a connection may still bake through the operator's own load balancer.
fn with_baker_advice(error: ExitError, host: &Host) -> ExitError {
    if host.expects_node {
        return error;
    }

    let mut lines = vec![error.message];
    for reason in &host.unrecognized {
        lines.push(format!(
            "The load balancer was not recognized, because {reason}."
        ));
    }
    lines.push("On a baker host, run `quorate connect ADDRESS` or `quorate check URL`.".to_owned());
    ExitError::new(error.exit, lines.join("\n"))
}

async fn node_status(machine: &Machine, config: &Config, mode: Mode) -> Result<NodeStatus> {
    let node = machine.admin_client()?;
    let response = match mode {
        Mode::Once => Some(overview(&node, mode).await),
        Mode::Watch => timeout(WATCH_TIMEOUT, overview(&node, mode)).await.ok(),
    };

    match response {
        Some(Ok(mut overview)) => {
            if let Some(finding) = restart::pending(machine) {
                overview.add_problem(finding.problem);
            }
            Ok(NodeStatus::Running(Box::new(overview)))
        }
        // Without access to the socket, we can't tell whether the node is down.
        Some(Err(error)) if is_access_denied(config) => Err(error),
        Some(Err(_)) | None => Ok(NodeStatus::Down(outage::diagnose(machine, config).problem)),
    }
}

async fn overview(node: &AdminClient, mode: Mode) -> Result<Overview> {
    let status = match mode {
        Mode::Once => wait_for_settled_status(node).await?,
        Mode::Watch => node.status().await?,
    };
    if status.is_from_supported_version()
        && let Ok(overview) = node.overview().await
    {
        return Ok(overview);
    }

    // The node has just responded, so it must not be shown as down.
    Ok(Overview::for_admin(&status))
}

fn is_access_denied(config: &Config) -> bool {
    UnixStream::connect(config.admin_socket())
        .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

fn includes_node(connection: &Connection, config: &Config) -> bool {
    connection
        .record
        .nodes
        .iter()
        .any(|node| node.signer == config.signer_address())
}

async fn cluster_status(machine: &Machine, connection: &Connection, mode: Mode) -> ClusterStatus {
    let started = Instant::now();

    // A healthy cluster is of no use to this host's baker if the load balancer is down.
    let signer_url = connection.frontend().url;
    let (health, probe) = join(
        Health::fetch_within(&connection.record, mode.time_limit()),
        probe_load_balancer(&signer_url, mode),
    )
    .await;

    let mut problems = Vec::new();
    if health.is_none() {
        // The roster is requested only for its error, which tells unreachable nodes from those of
        // another cluster. If it succeeds, the nodes are up but gave no usable status.
        let remaining = mode.time_limit().saturating_sub(started.elapsed());
        let roster = timeout(remaining, nodes::best_roster(&connection.record))
            .await
            .unwrap_or(Err(NoRoster::Unreachable));
        let reason = roster.err().unwrap_or(NoRoster::Unusable);
        let finding =
            load_balancer::cluster_unreachable(machine, connection, &reason, probe.is_ok());
        problems.push(finding.problem);
    }
    if let Err(finding) = probe {
        problems.push(finding.problem);
    }
    ClusterStatus {
        signer_url,
        health,
        problems,
    }
}

#[expect(clippy::result_large_err, reason = "returned once per request")]
async fn probe_load_balancer(url: &str, mode: Mode) -> Result<(), Finding> {
    let probe = load_balancer::probe(url, ManagedBy::Quorate);
    if let Ok(outcome) = timeout(mode.time_limit(), probe).await {
        return outcome;
    }

    let diagnosis = format!("No signer is responding at {url} (timed out)");
    Err(
        Finding::new(LocalCode::BalancerDown, Severity::Now, diagnosis)
            .with_command("For a full diagnosis, run", "quorate check"),
    )
}
