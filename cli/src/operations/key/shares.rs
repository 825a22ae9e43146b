//! Compares the shares of all nodes, and says what is left to do on each.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use node::cluster::NodeShares;
use node::keys::share::{Holding, ShareReport, split_again};
use tezos::PublicKeyHash;

/// What the commands say that create, store and enroll a shared key.
pub(crate) const EXPERIMENTAL: &str = "shared keys are experimental: no cryptographer outside the project has reviewed them; see shared-key.md";

/// The name of the full key's file if `--whole-key` doesn't give one.
pub(super) const FULL_KEY_FILE: &str = "whole.key";

pub(super) const UNEXPECTED_SHARE: &str = "this is the share of one node, not a whole key; give its whole file to `quorate key import` or `quorate key seal` on that node";

/// The shares of one key, on the nodes that have responded.
pub(super) struct ShareDistribution<'a> {
    key: PublicKeyHash,
    nodes: &'a BTreeMap<u64, NodeShares>,
    /// The nodes that belong to the cluster once all changes are complete.
    members: &'a BTreeSet<u64>,
    /// The split that all nodes should have.
    newest: &'a ShareReport,
}

impl<'a> ShareDistribution<'a> {
    /// Returns `None` if no node has a share of the key.
    pub(super) fn new(
        key: PublicKeyHash,
        nodes: &'a BTreeMap<u64, NodeShares>,
        members: &'a BTreeSet<u64>,
    ) -> Option<Self> {
        let holdings = || {
            nodes
                .values()
                .filter_map(move |node| node.holdings.get(&key))
        };
        let lasts = || holdings().filter_map(|holding| holding.shares.last());
        // Each node has sorted its shares by their numbers, or without those by the order of the imports.
        let newest = lasts().min_by_key(|share| {
            let is_old = holdings().any(|holding| holding.old().contains(&share.id));
            let count = lasts().filter(|other| other.id == share.id).count();
            (is_old, share.holders != *members, Reverse(count))
        })?;
        Some(Self {
            key,
            nodes,
            members,
            newest,
        })
    }

    fn holding(&self, node: u64) -> Option<&Holding> {
        self.nodes.get(&node)?.holdings.get(&self.key)
    }

    /// Returns whether a node has a share that fits those of enough others.
    pub(super) fn can_sign(&self, node: u64) -> Option<bool> {
        let holding = self.holding(node)?;
        let signs = |share: &ShareReport| {
            let has = |id| self.holding(id).is_some_and(|it| it.has(id, share.id));
            share.holder == node && share.spare(has).is_some()
        };
        Some(holding.shares.iter().any(signs))
    }

    pub(super) fn has_whole_key(&self, node: u64) -> bool {
        self.holding(node).is_some_and(|it| it.has_whole_key)
    }

    pub(super) fn has_own_share(&self, node: u64) -> bool {
        let holding = self.holding(node);
        holding.is_some_and(|it| it.shares.iter().any(|share| share.holder == node))
    }

    /// Returns what is left to do on a node.
    pub(super) fn problem(&self, node: u64) -> Option<String> {
        let error = self
            .nodes
            .get(&node)
            .filter(|_| self.members.contains(&node))?
            .error
            .clone();
        let holding = self.holding(node).cloned().unwrap_or_default();
        let (key, newest) = (self.key, self.newest);
        let last = holding.shares.last().map(|share| (share.id, share.holder));
        let has_newest = |id: &u64| self.holding(*id).is_some_and(|it| it.has(*id, newest.id));
        let split = || {
            let split = split_again(self.members.iter().copied());
            format!(
                "on the offline computer, run `{split}`, and import the new shares on all nodes"
            )
        };
        Some(if !newest.holders.contains(&node) {
            format!("the key is not split for this node; {}", split())
        } else if last != Some((newest.id, node)) {
            let others = self
                .nodes
                .keys()
                .filter(|id| has_newest(id) && **id != node);
            let others: Vec<_> = others.map(|id| format!("node {id}")).collect();
            format!(
                "it lacks the newest share, of the split that {} has; run `quorate key import --file DIR/node-{node}` there",
                others.first().map_or("another node", String::as_str)
            )
        } else if !newest.holders.is_subset(self.members) {
            format!(
                "the key is split for a node that is not in the cluster; {}",
                split()
            )
        } else if !newest.holders.iter().all(has_newest) {
            // The error is that of another node.
            return None;
        } else if holding.has_whole_key {
            format!(
                "it still has the whole key; keep a copy offline, then run `quorate key delete {key}` there"
            )
        } else if holding.old().is_empty() {
            return None;
        } else {
            match error {
                Some(error) => format!("it cannot delete its old share: {error}"),
                None => "it still has an old share; `quorate key check` deletes it when all nodes respond".to_owned(),
            }
        })
    }
}
