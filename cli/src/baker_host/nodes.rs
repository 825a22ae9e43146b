//! The requests that a baker host sends directly to the nodes.
//!
//! A *node list* contains no keys, and is signed with the sender's identity key.
//!
//! Use `best_roster` for diagnosis, where any node's word will do, and `trusted_roster` if the
//! result will configure a load balancer. Even then, the baking keys in it are unauthenticated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use node::facts::{HostReport, Roster, RosterNode, SignedMembership};
use node::input::parse_untrusted_json;
use rules::names::NodeName;
use status::manual;
use tokio::time::timeout;

use super::record::{ConnectionRecord, Node};
use super::trust::{self, NodeList, Response, Responses};
use crate::Result;
use crate::local::http::get;

/// How long we wait for another response once a majority agrees.
const GRACE: Duration = Duration::from_secs(1);

/// How often a node can announce a change that doesn't materialize before we stop listening to it.
const FALSE_ALARMS_MAX: u8 = 10;

/// Why none of the recorded nodes has provided a [roster](Roster).
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum NoRoster {
    /// Nothing responded at all.
    Unreachable,
    Unusable,
    /// The node at this address has a different cluster ID, as it does after a recovery.
    OtherCluster(String),
}

pub(crate) enum RosterError {
    Unreachable,
    /// Continues a sentence that starts with the node's address.
    Unusable(String),
}

/// Asks a node for its cluster.
pub(crate) async fn roster(ops: &str) -> Result<Roster, RosterError> {
    let response = get(&format!("http://{ops}/nodes"), None)
        .await
        .map_err(|_error| RosterError::Unreachable)?;

    match parse_untrusted_json::<Roster>(response.body.as_bytes()) {
        Ok(roster) if roster.nodes.is_empty() => Err(RosterError::Unusable(
            "is not in a cluster yet. Finish `quorate setup` there".to_owned(),
        )),
        Ok(roster) if roster.https => Err(RosterError::Unusable(format!(
            "requires HTTPS, which `quorate connect` does not support. See {} to connect your \
             baker manually",
            manual::page("manual-install")
        ))),
        Ok(roster) => Ok(roster),
        Err(_) => Err(RosterError::Unusable(
            "is not a compatible Quorate node. Check the address, or upgrade Quorate there"
                .to_owned(),
        )),
    }
}

/// Asks all recorded nodes, and returns the most credible answer. A node that was replaced while it
/// was cut off still reports the old list, and its address may even belong to another cluster by
/// now.
pub(crate) async fn best_roster(record: &ConnectionRecord) -> Result<Roster, NoRoster> {
    let requests = record
        .nodes
        .iter()
        .map(async |node| (node, roster(&node.ops_address()).await));

    let mut rosters = Vec::new();
    let mut failure = NoRoster::Unreachable;
    for (node, response) in join_all(requests).await {
        match response {
            Ok(roster) if is_other_cluster(record, &roster) => {
                failure = NoRoster::OtherCluster(node.ops_address())
            }
            Ok(roster) => rosters.push(roster),
            Err(RosterError::Unusable(_)) if failure == NoRoster::Unreachable => {
                failure = NoRoster::Unusable
            }
            Err(_) => {}
        }
    }

    rosters
        .iter()
        .max_by_key(|roster| Credibility::of(roster, &rosters, record))
        .cloned()
        .ok_or(failure)
}

/// How far to believe a roster. The fields are compared in order.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Credibility {
    /// This ranks first, because a replaced node can't reach a quorum.
    has_quorum: bool,
    /// [`is_other_cluster`] doesn't settle this, because it lets a roster through if either side
    /// has no ID.
    has_recorded_id: bool,
    agreeing_rosters: usize,
    responding_nodes: usize,
}

impl Credibility {
    fn of(roster: &Roster, all: &[Roster], record: &ConnectionRecord) -> Self {
        let addresses = |roster: &Roster| {
            BTreeSet::from_iter(roster.nodes.iter().map(|node| node.signer.clone()))
        };
        let agreeing_rosters = all
            .iter()
            .filter(|other| addresses(other) == addresses(roster))
            .count();
        Self {
            has_quorum: has_quorum(roster),
            has_recorded_id: roster.cluster_id == record.cluster_id,
            agreeing_rosters,
            responding_nodes: count_responding(roster),
        }
    }
}

pub(super) fn is_other_cluster(record: &ConnectionRecord, roster: &Roster) -> bool {
    matches!((&record.cluster_id, &roster.cluster_id), (Some(ours), Some(theirs)) if ours != theirs)
}

/// Like [`best_roster`], but once identity keys are pinned, the nodes change only if a majority has
/// signed for that.
pub(crate) async fn trusted_roster(record: &ConnectionRecord) -> Result<Roster, NoRoster> {
    let mut roster = best_roster(record).await?;
    if record.cluster_id.is_some() {
        let signed = majority_list(record).await;
        set_nodes(
            &mut roster,
            signed.as_ref().map_or(&record.nodes, |list| &list.nodes),
        );
        roster.cluster_id.clone_from(&record.cluster_id);
    }
    Ok(roster)
}

/// Returns the list that a majority of the trusted nodes sign, if there is one.
pub(crate) async fn majority_list(record: &ConnectionRecord) -> Option<NodeList> {
    trust::decide(record, &signed_lists(record).await.ok()?).ok()
}

/// Replaces a roster's unauthenticated nodes, keeping their order.
pub(crate) fn set_nodes(roster: &mut Roster, nodes: &BTreeSet<Node>) {
    let reported = std::mem::take(&mut roster.nodes);
    for node in nodes {
        roster.nodes.push(RosterNode {
            name: node.name.clone(),
            signer: node.signer.clone(),
            ops_port: node.ops_port,
            answers: reported
                .iter()
                .any(|server| server.name == node.name && server.answers),
            fingerprint: node.fingerprint,
        });
    }

    roster.nodes.sort_by_key(|node| {
        reported
            .iter()
            .position(|server| server.name == node.name)
            .unwrap_or(usize::MAX)
    });
}

pub(crate) fn has_quorum(roster: &Roster) -> bool {
    count_responding(roster) > roster.nodes.len() / 2
}

fn count_responding(roster: &Roster) -> usize {
    roster.nodes.iter().filter(|node| node.answers).count()
}

/// Returns the reports to this host, of those nodes that respond.
pub(crate) async fn host_reports(nodes: &[Node]) -> Vec<HostReport> {
    let ask =
        async |node: &Node| get(&format!("http://{}/baker-host", node.ops_address()), None).await;

    join_all(nodes.iter().map(ask))
        .await
        .into_iter()
        .flatten()
        .filter_map(|response| parse_untrusted_json(response.body.as_bytes()).ok())
        .collect()
}

/// Requests a freshly signed node list from every trusted node.
///
/// The nonce keeps an old list from being replayed. A second pass asks at the addresses to which
/// those lists say that trusted nodes have moved, because a move is accepted only once the node has
/// responded there.
pub(crate) async fn signed_lists(record: &ConnectionRecord) -> Result<Responses> {
    let mut nonce = [0; 32];
    getrandom::fill(&mut nonce)?;
    let ask = async |ops: String| {
        let response = signed_list(&ops, &nonce).await;
        (ops, response)
    };

    let mut responses = Responses::default();
    let mut pending = FuturesUnordered::new();
    for node in &record.nodes {
        responses
            .by_address
            .insert(node.ops_address(), Response::Unreachable);
        pending.push(ask(node.ops_address()));
    }

    // Waiting for a dead node could make us miss the next membership change.
    let mut wait = Duration::MAX;
    while let Ok(Some((ops, response))) = timeout(wait, pending.next()).await {
        responses.by_address.insert(ops, response);
        if record.cluster_id.is_some() && trust::decide(record, &responses).is_ok() {
            wait = GRACE;
        }
    }

    let new_addresses = responses.new_addresses(record);
    responses
        .by_address
        .extend(join_all(new_addresses.into_iter().map(ask)).await);
    Ok(responses)
}

/// Waits for membership changes. A removed node disagrees with the record forever, so each node can
/// end the wait only a few times until the record changes.
#[derive(Default)]
pub(crate) struct MembershipWatch {
    voters: String,
    wakeups: BTreeMap<NodeName, u8>,
}

impl MembershipWatch {
    /// Returns after `limit`, or as soon as a node reports that the voters differ from the recorded
    /// ones.
    pub(crate) async fn wait(&mut self, record: &ConnectionRecord, limit: Duration) {
        let pinned = record.nodes.iter().filter_map(|node| node.fingerprint);
        let voters = Vec::from_iter(pinned.map(|key| key.to_string())).join(",");
        if voters != self.voters {
            self.voters = voters;
            self.wakeups.clear();
        }

        let mut watches: FuturesUnordered<_> =
            record.nodes.iter().map(|node| self.watch(node)).collect();
        let first = timeout(limit, watches.next()).await;
        drop(watches);
        if let Ok(Some(name)) = first {
            let count = self.wakeups.entry(name).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Finishes only if the node reports a change.
    ///
    /// This is a long poll, which returns 200 for a change and 204 otherwise. Finishing on an error
    /// would let a dead node end every wait at once.
    async fn watch(&self, node: &Node) -> NodeName {
        let url = format!(
            "http://{}/membership/changes?voters={}",
            node.ops_address(),
            self.voters
        );
        let is_credible = self
            .wakeups
            .get(&node.name)
            .is_none_or(|count| *count < FALSE_ALARMS_MAX);
        if is_credible
            && get(&url, None)
                .await
                .is_ok_and(|response| response.status == 200)
        {
            return node.name.clone();
        }
        std::future::pending().await
    }
}

async fn signed_list(ops: &str, nonce: &[u8; 32]) -> Response {
    let mut url = format!("http://{ops}/membership?nonce={}", hex::encode(nonce));
    if let Some(name) = host_name() {
        url.push_str(&format!("&host={name}"));
    }

    let Ok(response) = get(&url, None).await else {
        return Response::Unreachable;
    };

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

/// Returns the name under which this host appears on the cluster's status screens.
fn host_name() -> Option<NodeName> {
    let system = rustix::system::uname();
    system
        .nodename()
        .to_str()
        .ok()?
        .split('.')
        .next()?
        .parse()
        .ok()
}
