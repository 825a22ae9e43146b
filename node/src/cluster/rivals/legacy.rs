//! Speaks the fencing protocol of versions up to 0.6.0.
//!
//! Those versions have no announcements, only a single message about a
//! [lost cluster](rules::lost_cluster). This module translates between the two, so that the same
//! rules apply to every version.

use std::collections::BTreeSet;
use std::sync::Arc;

use raft_store::codec;
use rules::ClusterId;
use rules::lost_cluster::{FencingSignatures, LostCluster};
use rules::member::Fingerprint;
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Level, PublicKeyHash};

use super::Rivals;
use super::rule::LocalCluster;
use crate::hello::announcement::{Announcement, Claim};
use crate::peers::transport::{CallError, RequestKind};

#[derive(Debug, Deserialize, Serialize)]
struct LegacyMessage {
    /// The ID of the lost cluster.
    cluster: ClusterId,
    /// The fencing orders that the sender knows for that cluster.
    orders: FencingSignatures,
    /// The highest level of each key on each chain, if the sender can never sign again.
    stopped: Option<Vec<(PublicKeyHash, ChainId, Level)>>,
}

impl LegacyMessage {
    /// Extracts what an announcement says about `cluster`.
    fn about(cluster: ClusterId, announcement: &Announcement) -> Self {
        let is_fenced = announcement.cluster == Some(cluster) && announcement.is_fenced();
        let stopped = if is_fenced {
            Some(announcement.highest_levels().collect())
        } else {
            None
        };

        Self {
            cluster,
            orders: announcement
                .orders
                .get(&cluster)
                .cloned()
                .unwrap_or_default(),
            stopped,
        }
    }
}

impl Rivals {
    /// Exchanges legacy messages with the node `expected` at `address`, and returns its reply as an
    /// announcement.
    pub(super) async fn probe_legacy(
        &self,
        address: &str,
        expected: Fingerprint,
    ) -> Option<Announcement> {
        // Either that node's cluster is lost, or we are asking whether our own is.
        let lost =
            self.with_local_cluster(|local| local.lost_cluster_of(expected).map(|(id, _)| id));
        let ours = self.own_announcement().await;
        let request = LegacyMessage::about(lost.or(ours.cluster)?, &ours);
        let body = codec::encode(&request).ok()?;

        let (sender, response) = self
            .call_unpinned(address, RequestKind::LegacyFencing, body)
            .await?;
        if sender != expected {
            return None;
        }

        // The earliest builds reject this request too, which still shows that they are running.
        let reply = response
            .ok()
            .and_then(|response| codec::decode(&response.body).ok());
        Some(self.with_local_cluster(|local| self.translate_legacy(local, sender, reply)))
    }

    pub(super) async fn answer_legacy(
        self: &Arc<Self>,
        sender: Fingerprint,
        body: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let message: LegacyMessage = codec::decode(body).map_err(CallError::not_handled)?;
        let cluster = message.cluster;
        let announcement =
            self.with_local_cluster(|local| self.translate_legacy(local, sender, Some(message)));
        self.on_announcement(sender, announcement).await;

        let reply = LegacyMessage::about(cluster, &self.own_announcement().await);
        codec::encode(&reply).map_err(CallError::not_handled)
    }

    /// Builds the announcement that a current version would have sent in place of `message`.
    fn translate_legacy(
        &self,
        local: &LocalCluster<'_>,
        sender: Fingerprint,
        message: Option<LegacyMessage>,
    ) -> Announcement {
        let mut announcement = Announcement::default();
        let mut final_levels = None;
        if let Some(message) = message {
            announcement.orders.insert(message.cluster, message.orders);
            final_levels = message.stopped;
        }

        let Some((cluster, lost)) = local.lost_cluster_of(sender) else {
            return announcement;
        };
        announcement.cluster = Some(cluster);
        if let Some(node) = lost
            .nodes
            .values()
            .find(|node| node.member.fingerprint == sender)
        {
            announcement.address = node.member.address.clone();
        }

        if let Some(final_levels) = final_levels {
            announcement.fenced_nodes.insert(sender);
            for (key, chain, level) in final_levels {
                if let Some(mut claim) = local.claim(key, Some(chain)) {
                    claim.highest_level = Some(level);
                    announcement.claims.push(claim);
                }
            }
            return announcement;
        }

        // The node is still running, so assume the worst: that it has all of our keys, and can
        // reach every other running node of its cluster.
        announcement.claims = Claim::all(local.state);
        announcement.reachable_quorum = self.presumed_quorum(local, sender, cluster, lost);
        announcement
    }

    /// Returns `sender` and the other running nodes of its lost cluster, or an empty set if they
    /// don't form a quorum.
    fn presumed_quorum(
        &self,
        local: &LocalCluster<'_>,
        sender: Fingerprint,
        cluster: ClusterId,
        lost: &LostCluster,
    ) -> BTreeSet<Fingerprint> {
        let mut running = BTreeSet::from([sender]);
        for other in self.refresh_cache(local) {
            let its_cluster = local.lost_cluster_of(other.sender).map(|(id, _)| id);
            if !other.content.is_fenced() && its_cluster == Some(cluster) {
                running.insert(other.sender);
            }
        }

        // A backup also lists removed nodes, but without their node keys.
        let voter_count = lost
            .nodes
            .values()
            .filter(|node| node.member.fingerprint != Fingerprint::default())
            .count();
        if running.len().saturating_mul(2) <= voter_count {
            return BTreeSet::new();
        }
        running
    }
}
