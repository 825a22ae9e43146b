//! Looks for [hazards](Hazard) in other clusters and on the chain. Nothing here decides what to do
//! about them.

use futures_util::future::join_all;
use node::cluster::fetch_announcement;
use node::octez_node::OctezError;
use rules::NodeId;
use rules::change::{ChainView, Head};
use rules::lost_cluster::LostCluster;
use rules::member::Member;
use rules::state::State;
use status::{BLOCK_TIME_S, Status};
use tezos::{ChainId, Kind, PublicKeyHash};

use super::Hazard;
use crate::recovery::OldCluster;

/// Returns what nodes outside this node's quorum have announced to it.
pub(super) fn announcements(status: &Status, keys: &[PublicKeyHash]) -> Vec<Hazard> {
    let removal = status
        .removal
        .as_ref()
        .map(|report| Hazard::ReportedRemoved(report.address.clone()));
    let competitors = status
        .rivals
        .iter()
        .filter(|rival| keys.contains(&rival.key));
    competitors
        .cloned()
        .map(Hazard::CompetingCluster)
        .chain(removal)
        .collect()
}

/// Contacts the last known address of every node in the cluster being recovered.
pub(super) async fn old_nodes(old: &OldCluster, status: &Status) -> Vec<Hazard> {
    let nodes = old.lost.values().flat_map(LostCluster::unfenced_nodes);
    let probes = nodes.map(|(id, member)| old_node(id, member, old, status));
    join_all(probes).await.into_iter().flatten().collect()
}

/// Returns a hazard if the node at an old address could still sign with the recovered keys.
///
/// A voter of the old cluster counts unless it has been fenced, even without a quorum, because its
/// peers could return. Any other node counts only if it claims one of the keys as enabled. No
/// response is no hazard, because that is how a lost node looks. It's also how a partitioned node
/// looks, so the operator must still confirm that the old nodes are off.
async fn old_node(
    id: NodeId,
    member: &Member,
    old: &OldCluster,
    status: &Status,
) -> Option<Hazard> {
    let address = &member.address;
    let (fingerprint, announcement) = fetch_announcement(address).await?;
    // A version that is too old to send an announcement is judged by its fingerprint alone.
    let announcement = announcement.unwrap_or_default();

    // The new cluster may reuse old addresses. A surviving node also runs this check before it
    // leaves the old cluster.
    let is_this_node = status.member.ends_with(&fingerprint.to_string());
    let new_cluster = status
        .cluster_id
        .as_ref()
        .filter(|cluster| **cluster != old.id);
    let announced_cluster = announcement.cluster.map(|id| id.to_string());
    let is_new_member = new_cluster.is_some() && announced_cluster.as_ref() == new_cluster;
    if is_this_node || is_new_member || announcement.is_fenced() {
        return None;
    }

    let advice = if !announcement.has_quorum() {
        "check that cluster's other nodes, shut this one down permanently, and try again"
    } else {
        "that cluster still has a quorum, so run `quorate invite` there to add this machine"
    };
    let is_old_voter = old
        .voters
        .values()
        .any(|voter| voter.fingerprint == fingerprint);
    if is_old_voter {
        return Some(Hazard::OldNodeRunning(format!(
            "node {id} of the old cluster is still running at {address}; {advice}"
        )));
    }

    let claim = announcement
        .claims
        .iter()
        .find(|claim| claim.enabled && old.keys.contains_key(&claim.key))?;
    Some(Hazard::OldNodeRunning(format!(
        "the node at {address} is in another cluster that has {}; {advice}. If that address is no \
         longer yours, block it",
        claim.key
    )))
}

/// Returns the hazards in the last minute of blocks. `error` says why the `view` is incomplete.
///
/// Finding none doesn't prove that no other signer is running, because a small baker may have had
/// no rights.
pub(super) fn chain(
    chain: ChainId,
    view: &ChainView,
    error: Option<OctezError>,
    state: &State,
) -> Vec<Hazard> {
    let error = error.map(|error| error.to_string());
    let Head::Current(head) = view.head else {
        return error
            .into_iter()
            .map(Hazard::OctezNodeUnavailable)
            .collect();
    };

    let foreign = view.attested.iter().filter(|(hash, attested)| {
        let key = state.keys.get(hash);
        !key.is_some_and(|key| key.has_granted(chain, Kind::Attestation, **attested))
    });
    let signature = foreign
        .max_by_key(|(_, attested)| **attested)
        .map(|(&key, attested)| {
            // The head contains the attestations for the level before it.
            let levels_ago = head
                .get()
                .saturating_sub(attested.level.get())
                .saturating_sub(1);
            Hazard::RecentSignature {
                key,
                age_s: u64::from(levels_ago).saturating_mul(BLOCK_TIME_S),
            }
        });
    signature
        .into_iter()
        .chain(error.map(Hazard::BlocksUnreadable))
        .collect()
}
