//! Lets a node discover that it was removed from the cluster while it was offline.
//!
//! Normally a peer says so in its reply to the first hello. But the peers may have moved or been
//! replaced since, and then all that reaches this node are the announcements that a cluster sends
//! to the addresses of its removed nodes.
//!
//! **Invariant:** an announcement never stops a node. Only the reply of a peer with a pinned key
//! does.

use std::sync::Arc;

use rules::member::Fingerprint;
use rules::names::Address;
use rules::state::NodeStatus;
use status::{RemovalReport, Verdict};

use super::Rivals;
use super::rule::LocalCluster;
use crate::cluster::Cluster;
use crate::hello::announcement::Announcement;

impl Rivals {
    /// Returns the current address of a known peer that has announced a membership without this
    /// node. A hello sent there gets an authenticated answer to whether this node was removed.
    pub(in crate::cluster) fn address_to_confirm_removal(
        &self,
        peer: Fingerprint,
    ) -> Option<Address> {
        let verified = Arc::clone(&self.cache.lock().get(&peer)?.verified);
        let announcement = &verified.content;
        if !self.with_local_cluster(|local| omits_this_node(local, announcement)) {
            return None;
        }

        // TLS has authenticated the sender, so its word on its own address is as good as in a
        // hello.
        let sender = announcement
            .members
            .values()
            .find(|member| member.fingerprint == peer)?;
        Some(sender.address.clone())
    }
}

impl Cluster {
    /// Returns the best supported claim that this node was removed, unless this node has a quorum.
    pub(crate) fn removal_report(&self) -> Option<RemovalReport> {
        let report = self.0.rivals.with_announcements(|local, announcements| {
            announcements
                .iter()
                .filter(|verified| claims_removal(local, &verified.content))
                .map(|verified| RemovalReport {
                    address: verified.content.address.clone(),
                    // Only a signature that proves the claim leads to `Disable`.
                    has_newer_signature: local.overall_verdict(verified) == Some(Verdict::Disable),
                })
                .max_by_key(|report| report.has_newer_signature)
        })?;

        let context = &self.0.context;
        let capabilities = self.capabilities();
        // The fault tolerance is `None` exactly when fewer than a quorum are responding.
        let has_quorum = context
            .view
            .borrow()
            .fault_tolerance(&capabilities, &context.times)
            .is_some();
        if has_quorum {
            return None;
        }
        Some(report)
    }
}

/// Returns whether an announcement describes this cluster, but doesn't list this node as a member.
fn omits_this_node(local: &LocalCluster<'_>, announcement: &Announcement) -> bool {
    announcement.cluster == local.cluster
        && announcement
            .members
            .values()
            .all(|member| member.fingerprint != local.own_fingerprint)
}

/// Returns whether an announcement describes a later membership of this cluster that works without
/// this node.
pub(super) fn claims_removal(local: &LocalCluster<'_>, announcement: &Announcement) -> bool {
    let Some((own_id, own)) = local
        .state
        .nodes
        .iter()
        .find(|(_, node)| node.member.fingerprint == local.own_fingerprint)
    else {
        return false;
    };

    // Node IDs only increase, which distinguishes a later membership from one that was restored
    // from before this node joined.
    let is_later =
        own.status != NodeStatus::Joining && announcement.members.keys().any(|id| id > own_id);
    is_later && omits_this_node(local, announcement) && announcement.has_quorum()
}

#[cfg(test)]
mod tests {
    use rules::member::Member;
    use rules::state::{NodeRecord, State};
    use rules::{ClusterId, NodeId};

    use super::*;

    const CLUSTER: Option<ClusterId> = Some(ClusterId([7; 16]));

    fn member(id: u8) -> Member {
        Member {
            address: format!("10.0.0.{id}:7101").parse().unwrap(),
            fingerprint: Fingerprint([id; 32]),
        }
    }

    fn announcement_listing(ids: [u8; 3]) -> Announcement {
        Announcement {
            cluster: CLUSTER,
            members: ids.map(|id| (NodeId(id.into()), member(id))).into(),
            reachable_quorum: ids.map(|id| member(id).fingerprint).into(),
            ..Announcement::default()
        }
    }

    fn claims_removal_of_node_4(status: NodeStatus, announcement: &Announcement) -> bool {
        let own_fingerprint = member(4).fingerprint;
        let state = State {
            nodes: [(
                NodeId(4),
                NodeRecord {
                    member: member(4),
                    status,
                },
            )]
            .into(),
            ..State::default()
        };
        claims_removal(
            &LocalCluster {
                cluster: CLUSTER,
                state: &state,
                own_fingerprint,
                members: [own_fingerprint].into(),
                trusted: [own_fingerprint].into(),
            },
            announcement,
        )
    }

    #[test]
    fn only_a_later_working_membership_of_the_same_cluster_claims_a_removal() {
        let later = announcement_listing([5, 6, 7]);
        assert!(claims_removal_of_node_4(NodeStatus::Voter, &later));
        assert!(!claims_removal_of_node_4(NodeStatus::Joining, &later));

        for (case, announcement) in [
            ("still a member", announcement_listing([4, 5, 6])),
            ("earlier membership", announcement_listing([1, 2, 3])),
            (
                "another cluster",
                Announcement {
                    cluster: Some(ClusterId([8; 16])),
                    ..later.clone()
                },
            ),
            (
                "no quorum",
                Announcement {
                    reachable_quorum: [].into(),
                    ..later
                },
            ),
        ] {
            assert!(
                !claims_removal_of_node_4(NodeStatus::Voter, &announcement),
                "{case}"
            );
        }
    }
}
