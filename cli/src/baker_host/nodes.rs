//! The requests that a baker host sends directly to the nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use node::exit::ExitError;
use node::facts::{HostReport, Roster, Server, SignedMembership};
use node::input::foreign;
use node::peers::resolver::Resolver;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::record::{Node, Record};
use super::trust::{self, NodeList, Response, Responses};
use crate::Result;
use crate::local::http::get;

/// How long a node may take to respond, not counting DNS.
const PATIENCE: Duration = Duration::from_secs(3);

/// How long we wait for another response once a majority agrees.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) enum RosterError {
    Unreachable,
    /// Continues a sentence that starts with the node's address.
    Unusable(&'static str),
}

/// Asks a node for its cluster.
pub(crate) async fn roster(ops: &str) -> Result<Roster, RosterError> {
    let response = get(&format!("http://{ops}/nodes"), None)
        .await
        .map_err(|_error| RosterError::Unreachable)?;
    match foreign::<Roster>(response.body.as_bytes()) {
        Ok(roster) if roster.nodes.is_empty() => Err(RosterError::Unusable(
            "is in no cluster yet. Finish `quorate setup` there",
        )),
        Ok(roster) if roster.https => Err(RosterError::Unusable(
            "takes requests over HTTPS. Connect your baker as by-hand.md says",
        )),
        Ok(roster) => Ok(roster),
        Err(_) => Err(RosterError::Unusable(
            "is no node of this version of Quorate. Copy the line again, or install this version there",
        )),
    }
}

/// Asks all recorded nodes, and returns the most credible answer. A node that was replaced while it was cut off still
/// reports the old list, and its address may even belong to another cluster by now.
pub(crate) async fn best_roster(record: &Record) -> Option<Roster> {
    let responses = join_all(
        record
            .nodes
            .iter()
            .map(async |node| roster(&node.ops()).await.ok()),
    )
    .await;
    let mut rosters = Vec::from_iter(responses.into_iter().flatten());
    if let Some(ours) = &record.cluster_id {
        rosters.retain(|roster| roster.cluster_id.as_ref().is_none_or(|id| id == ours));
    }

    let addresses =
        |roster: &Roster| BTreeSet::from_iter(roster.nodes.iter().map(|node| node.signer.clone()));
    let credibility = |roster: &&Roster| {
        let agreeing = rosters
            .iter()
            .filter(|other| addresses(other) == addresses(roster))
            .count();
        (
            has_quorum(roster),
            roster.cluster_id == record.cluster_id,
            agreeing,
            responding(roster),
        )
    };
    rosters.iter().max_by_key(credibility).cloned()
}

/// Like [`best_roster`], but once identity keys are pinned, the nodes change only if a majority has signed for that.
pub(crate) async fn trusted_roster(record: &Record) -> Option<Roster> {
    let mut roster = best_roster(record).await?;
    if record.cluster_id.is_some() {
        let signed = majority_list(record).await;
        set_nodes(
            &mut roster,
            signed.as_ref().map_or(&record.nodes, |list| &list.nodes),
        );
        roster.cluster_id.clone_from(&record.cluster_id);
    }
    Some(roster)
}

/// Returns the list that a majority of the trusted nodes sign, if there is one.
pub(crate) async fn majority_list(record: &Record) -> Option<NodeList> {
    trust::decide(record, &signed_lists(record).await.ok()?).ok()
}

/// Replaces a roster's unauthenticated nodes, keeping their order.
pub(crate) fn set_nodes(roster: &mut Roster, nodes: &BTreeSet<Node>) {
    let reported = std::mem::take(&mut roster.nodes);
    for Node {
        name,
        signer,
        ops_port,
        fingerprint,
    } in nodes.iter().cloned()
    {
        let answers = reported
            .iter()
            .any(|node| node.name == name && node.answers);
        roster.nodes.push(Server {
            name,
            signer,
            ops_port,
            answers,
            fingerprint,
        });
    }
    roster.nodes.sort_by_key(|node| {
        reported
            .iter()
            .take_while(|other| other.name != node.name)
            .count()
    });
}

pub(crate) fn has_quorum(roster: &Roster) -> bool {
    responding(roster) > roster.nodes.len() / 2
}

fn responding(roster: &Roster) -> usize {
    roster.nodes.iter().filter(|node| node.answers).count()
}

/// The nodes' reports to this host.
#[derive(Default)]
pub(crate) struct HostReports {
    pub(crate) reports: Vec<HostReport>,
    /// Whether a node runs version 0.7.0, which has no such report.
    pub(crate) has_old_nodes: bool,
}

pub(crate) async fn host_reports(nodes: &[Node]) -> HostReports {
    let ask = async |node: &Node| get(&format!("http://{}/baker-host", node.ops()), None).await;

    let mut all = HostReports::default();
    for response in join_all(nodes.iter().map(ask)).await.into_iter().flatten() {
        all.has_old_nodes |= response.status == 404;
        all.reports
            .extend(foreign::<HostReport>(response.body.as_bytes()).ok());
    }
    all
}

/// Requests a freshly signed node list from every trusted node.
pub(crate) async fn signed_lists(record: &Record) -> Result<Responses> {
    let mut nonce = [0; 32];
    getrandom::fill(&mut nonce).map_err(ExitError::io)?;
    let ask = async |ops: String| {
        let response = signed_list(&ops, &nonce).await;
        (ops, response)
    };

    let mut responses = Responses::default();
    let mut pending = FuturesUnordered::new();
    for node in &record.nodes {
        responses.0.insert(node.ops(), Response::Unreachable);
        pending.push(ask(node.ops()));
    }

    // Waiting for a dead node could make us miss the next membership change.
    let mut patience = Duration::MAX;
    while let Ok(Some((ops, response))) = timeout(patience, pending.next()).await {
        responses.0.insert(ops, response);
        if record.cluster_id.is_some() && trust::decide(record, &responses).is_ok() {
            patience = GRACE;
        }
    }

    let new_addresses = responses.new_addresses(record);
    responses
        .0
        .extend(join_all(new_addresses.into_iter().map(ask)).await);
    Ok(responses)
}

/// Returns after `limit`, or as soon as a node reports that the voters differ from the recorded ones.
pub(crate) async fn wait_for_change(record: &Record, limit: Duration) {
    let pinned = record.nodes.iter().filter_map(|node| node.fingerprint);
    let voters = Vec::from_iter(pinned.map(|key| key.to_string())).join(",");
    let watch = async |node: &Node| {
        let url = format!("http://{}/membership/changes?voters={voters}", node.ops());
        if !get(&url, None)
            .await
            .is_ok_and(|response| response.status == 200)
        {
            sleep(limit).await;
        }
    };

    let mut watches = FuturesUnordered::from_iter(record.nodes.iter().map(watch));
    timeout(limit, watches.next()).await.ok();
}

async fn signed_list(ops: &str, nonce: &[u8; 32]) -> Response {
    let Ok(response) = get(
        &format!("http://{ops}/membership?nonce={}", hex::encode(nonce)),
        None,
    )
    .await
    else {
        return Response::Unreachable;
    };
    if response.status == 404 {
        return Response::Unsupported;
    }

    let signed = serde_json::from_str::<SignedMembership>(&response.body).ok();
    let Some((signer, membership)) = signed.and_then(|signed| signed.verify(nonce)) else {
        return Response::Invalid;
    };
    let nodes = membership.nodes.iter().map(Node::from).collect();
    Response::Signed(
        signer,
        NodeList {
            cluster_id: membership.cluster_id,
            nodes,
        },
    )
}

/// Returns the round-trip time to a node, or its unreachable ports.
pub(crate) async fn try_ports(node: &Node) -> Result<Duration, Vec<u16>> {
    // Resolve the name first, so that slow DNS isn't mistaken for a firewall or for network latency.
    let addresses = resolve(&node.signer).await;

    let start = Instant::now();
    let if_closed = async |port| {
        let addresses = Vec::from_iter(
            addresses
                .iter()
                .map(|address| SocketAddr::new(address.ip(), port)),
        );
        (!accepts(&addresses).await).then_some(port)
    };
    let closed = Vec::from_iter(
        join_all([node.signer.port(), node.ops_port].map(if_closed))
            .await
            .into_iter()
            .flatten(),
    );
    if closed.is_empty() {
        Ok(start.elapsed())
    } else {
        Err(closed)
    }
}

/// Sorts the nodes for HAProxy, which sends all requests to the first one that is ready.
pub(crate) async fn nearest_first(nodes: Vec<Node>) -> Vec<Node> {
    let round_trips = join_all(nodes.iter().map(try_ports)).await;
    let mut measured = Vec::from_iter(nodes.into_iter().zip(round_trips));

    // Small differences are noise.
    measured.sort_by_key(|(_, round_trip)| {
        round_trip
            .as_ref()
            .map_or(u128::MAX, |time| time.as_millis() / 20)
    });
    measured.into_iter().map(|(node, _)| node).collect()
}

/// Returns the `server` entry for a node, given the `current` entries.
///
/// A name stays if HAProxy can resolve it, so that it follows DNS even without us. We resolve the others, because
/// HAProxy ignores `/etc/hosts` and search domains.
pub(crate) async fn server_for(node: &Node, current: &[Node]) -> Node {
    let mut server = resolved_server(node, current).await;
    if is_in_dns(node, &server).await {
        server.signer = node.signer.clone();
    }
    server
}

async fn resolved_server(node: &Node, current: &[Node]) -> Node {
    let entry = |signer| Node {
        signer,
        fingerprint: None,
        ..node.clone()
    };
    let last_known = current
        .iter()
        .find(|server| server.name == node.name)
        .map(|server| &server.signer);
    let last_ip = last_known.and_then(|address| address.ip());

    let mut addresses = resolve(&node.signer).await;
    addresses.sort_by_key(|address| (Some(address.ip()) != last_ip, address.is_ipv6(), *address));
    if addresses.len() > 1 {
        for address in &addresses {
            if accepts(&[*address]).await {
                return entry((*address).into());
            }
        }
    }
    entry(addresses.first().map_or_else(
        || last_known.unwrap_or(&node.signer).clone(),
        |address| (*address).into(),
    ))
}

/// Returns whether a plain DNS query, such as HAProxy's, resolves a node's name to the address of its `server` entry.
async fn is_in_dns(node: &Node, server: &Node) -> bool {
    // The trailing dot turns off search domains, and keeps entries in `/etc/hosts` from matching.
    let absolute = format!(
        "{}.:{}",
        node.signer.host().trim_end_matches('.'),
        node.signer.port()
    );
    node.signer.ip().is_none()
        && resolve(&absolute)
            .await
            .iter()
            .any(|address| Some(address.ip()) == server.signer.ip())
}

async fn resolve(address: &str) -> Vec<SocketAddr> {
    let Ok(resolver) = Resolver::shared(address) else {
        return Vec::new();
    };
    resolver.resolve().await.unwrap_or_default()
}

async fn accepts(addresses: &[SocketAddr]) -> bool {
    matches!(
        timeout(PATIENCE, TcpStream::connect(addresses)).await,
        Ok(Ok(_))
    )
}
