//! Compares the nodes' shares of a threshold key, and works out what each node still needs.
//!
//! A key can be split several times, for example to replace a node. Only shares from the same split
//! can sign together, so a node keeps its old share until every node has the new one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use node::cluster::NodeShares;
use node::keys::share::{HeldShares, ShareReport, resplit_command};
use rules::NodeId;
use status::manual;
use tezos::PublicKeyHash;

use super::node_names::NodeNames;

/// Printed by the commands that create, store, enroll or list a threshold key.
pub(crate) fn experimental_notice() -> String {
    format!(
        "Threshold keys are experimental: no cryptographer outside the project has reviewed \
         them. See {}.",
        manual::page("threshold-signing")
    )
}

/// The name of the full key's file if `--whole-key` doesn't give one.
pub(super) const FULL_KEY_FILE: &str = "whole.key";

pub(super) const UNEXPECTED_SHARE: &str = "this is one node's share, not a full key; pass the \
     entire share file to `quorate key import` or `quorate key seal` on that node";

/// The shares of one key, on the nodes that responded.
pub(super) struct ShareDistribution<'a> {
    key: PublicKeyHash,
    nodes: &'a BTreeMap<NodeId, NodeShares>,
    /// The nodes that belong to the cluster once all changes are complete.
    members: &'a BTreeSet<NodeId>,
    /// The split that all nodes should have.
    newest: &'a ShareReport,
}

impl<'a> ShareDistribution<'a> {
    /// Returns `None` if no node has a share of the key.
    pub(super) fn new(
        key: PublicKeyHash,
        nodes: &'a BTreeMap<NodeId, NodeShares>,
        members: &'a BTreeSet<NodeId>,
    ) -> Option<Self> {
        let holdings: Vec<_> = nodes
            .values()
            .filter_map(|node| node.holdings.get(&key))
            .collect();
        // Each node sorts its shares by split number or, for unnumbered splits, by import order.
        let candidates: Vec<_> = holdings
            .iter()
            .filter_map(|held_shares| held_shares.shares.last())
            .collect();

        // The nodes can disagree. Prefer a split that none of them has superseded, then one that
        // matches the membership, and then the most common one.
        let newest = candidates.iter().copied().min_by_key(|share| {
            let is_superseded = holdings
                .iter()
                .any(|held_shares| held_shares.old_split_ids().contains(&share.id));
            let count = candidates
                .iter()
                .filter(|other| other.id == share.id)
                .count();
            (is_superseded, share.holders != *members, Reverse(count))
        })?;
        Some(Self {
            key,
            nodes,
            members,
            newest,
        })
    }

    /// Returns whether enough nodes have shares from the same split as one of this node's, or
    /// `None` if the node has no share.
    pub(super) fn can_sign(&self, node: NodeId) -> Option<bool> {
        let shares = &self.held_shares(node)?.shares;
        Some(shares.iter().any(|share| {
            share.holder == node
                && share
                    .fault_tolerance(|id| self.has_share_from(id, share))
                    .is_some()
        }))
    }

    pub(super) fn has_full_key(&self, node: NodeId) -> bool {
        self.held_shares(node)
            .is_some_and(|held_shares| held_shares.has_whole_key)
    }

    pub(super) fn has_own_share(&self, node: NodeId) -> bool {
        self.held_shares(node)
            .is_some_and(|held_shares| held_shares.shares.iter().any(|share| share.holder == node))
    }

    /// Describes the next thing to fix on a node.
    ///
    /// The checks follow the order of the repair: get every member its share of a split that
    /// matches the membership, and only then delete the full key and the old shares, which may be
    /// what keeps the key signing until then. A node that is leaving needs no repair.
    pub(super) fn problem(&self, node: NodeId, names: &NodeNames) -> Option<String> {
        let report = self.nodes.get(&node)?;
        if !self.members.contains(&node) {
            return None;
        }

        let newest = self.newest;
        if !newest.holders.contains(&node) {
            return Some(format!(
                "the key was not split for this node; {}",
                self.split_advice()
            ));
        }

        let name = names.get(node);
        let held_shares = self.held_shares(node).cloned().unwrap_or_default();
        let is_current = held_shares
            .shares
            .last()
            .is_some_and(|share| share.id == newest.id && share.holder == node);
        if !is_current {
            let peer = self.name_of_peer_with_newest_split(node, names);
            return Some(format!(
                "needs its share of the newest split, which {peer} already uses; run `quorate key \
                 import --file DIR/node-{node}` on {name}"
            ));
        }
        if !newest.holders.is_subset(self.members) {
            return Some(format!(
                "the key was split for a node that is not in the cluster; {}",
                self.split_advice()
            ));
        }

        // Don't suggest deleting anything while another node is still waiting for its share.
        let is_fully_distributed = newest
            .holders
            .iter()
            .all(|id| self.has_share_from(*id, newest));
        if !is_fully_distributed {
            return None;
        }
        if held_shares.has_whole_key {
            return Some(format!(
                "still has the full key; keep a copy offline, then run `quorate key delete {}` on \
                 {name}",
                self.key
            ));
        }
        if held_shares.old_split_ids().is_empty() {
            return None;
        }
        Some(match &report.error {
            Some(error) => format!("cannot delete its old share: {error}"),
            None => "still has an old share; `quorate key check` deletes it once all nodes are \
                 reachable"
                .to_owned(),
        })
    }

    fn name_of_peer_with_newest_split(&self, node: NodeId, names: &NodeNames) -> String {
        let peer = self
            .nodes
            .keys()
            .find(|id| **id != node && self.has_share_from(**id, self.newest));
        match peer {
            Some(id) => names.get(*id),
            None => "another node".to_owned(),
        }
    }

    fn split_advice(&self) -> String {
        let command = resplit_command(self.members.iter().copied());
        format!("on the offline computer, run `{command}`, and import the new shares on all nodes")
    }

    fn has_share_from(&self, node: NodeId, split: &ShareReport) -> bool {
        self.held_shares(node)
            .is_some_and(|held_shares| held_shares.contains_share(node, split.id))
    }

    fn held_shares(&self, node: NodeId) -> Option<&HeldShares> {
        self.nodes.get(&node)?.holdings.get(&self.key)
    }
}

/// Drops the nodes that failed to report their shares.
pub(super) fn responding_nodes(
    responses: BTreeMap<NodeId, Result<NodeShares, String>>,
) -> BTreeMap<NodeId, NodeShares> {
    responses
        .into_iter()
        .filter_map(|(id, response)| Some((id, response.ok()?)))
        .collect()
}
