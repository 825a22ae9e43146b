//! Assumes the worst about a node of a [lost cluster](rules::lost_cluster) that proves its identity,
//! but rejects our announcement.
//!
//! Such a node can't be fenced, and says nothing about its keys. A backup of any age can be
//! recovered, so its version may be too old to understand us.

use std::collections::BTreeSet;

use rules::ClusterId;
use rules::lost_cluster::LostCluster;
use rules::member::Fingerprint;

use super::Rivals;
use super::rule::LocalCluster;
use crate::hello::announcement::{Announcement, Claim};

impl Rivals {
    /// Returns what `sender` would announce if it had all of our keys, and could reach every other
    /// running node of its cluster. Returns `None` if it doesn't belong to a lost cluster.
    pub(super) fn presumed_announcement(
        &self,
        local: &LocalCluster<'_>,
        sender: Fingerprint,
    ) -> Option<Announcement> {
        let (cluster, lost) = local.lost_cluster_of(sender)?;
        Some(Announcement {
            cluster: Some(cluster),
            claims: Claim::all(local.state),
            reachable_quorum: self.presumed_quorum(local, sender, cluster, lost),
            ..Announcement::default()
        })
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
