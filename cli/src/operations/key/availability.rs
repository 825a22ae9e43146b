//! Combines the nodes' reports about one key into who can sign with it, and what the others need.

use std::collections::{BTreeMap, BTreeSet};

use node::admin::NodeKeyStatus;
use node::cluster::NodeShares;
use rules::NodeId;
use serde::Serialize;
use status::Facts;
use status::phrasing::{NEEDS_DEVICE_ADVICE, join_with_and};
use tezos::PublicKeyHash;

use super::node_names::NodeNames;
use super::shares::ShareDistribution;
use crate::ui::{Style, Table, Text, output};

/// The error that nodes of every version report for a key that they don't have.
const NO_SECRET_KEY: &str = "this node does not have the secret key";

/// One entry in the output of `quorate key check --json`. Nodes are identified by their IDs.
#[derive(Debug, Serialize)]
pub(crate) struct KeyAvailability {
    key: PublicKeyHash,
    /// Whether each node can sign, or `None` if it is unreachable.
    nodes: BTreeMap<NodeId, Option<bool>>,
    /// Why a node cannot sign, or what is wrong with its shares.
    errors: BTreeMap<NodeId, String>,
    /// The nodes that have just deleted old shares of this key.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    deleted_old_shares: BTreeSet<NodeId>,
    /// The nodes that have no keystore, and so aren't expected to sign.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    votes_only: BTreeSet<NodeId>,
    #[serde(skip)]
    names: NodeNames,
}

impl KeyAvailability {
    pub(super) fn new(key: PublicKeyHash, statuses: &[NodeKeyStatus], names: NodeNames) -> Self {
        let mut nodes = BTreeMap::new();
        let mut errors = BTreeMap::new();
        for status in statuses {
            let error = match status.keys.iter().find(|entry| entry.key == key) {
                Some(entry) => entry.error.clone(),
                None => Some(status.error.clone().unwrap_or_default()),
            };
            let can_sign = match status.error {
                Some(_) => None,
                None => Some(error.is_none()),
            };

            nodes.insert(status.node, can_sign);
            if let Some(error) = error {
                errors.insert(status.node, error);
            }
        }

        Self {
            key,
            nodes,
            errors,
            deleted_old_shares: BTreeSet::new(),
            votes_only: BTreeSet::new(),
            names,
        }
    }

    /// For a threshold key, adds the problems that only show when the nodes' shares are compared.
    pub(super) fn with_shares(
        mut self,
        shares: &BTreeMap<NodeId, NodeShares>,
        members: &BTreeSet<NodeId>,
    ) -> Self {
        let Some(distribution) = ShareDistribution::new(self.key, shares, members) else {
            return self;
        };

        for (&id, can_sign) in &mut self.nodes {
            let Some(node) = shares.get(&id) else {
                if can_sign.is_some() {
                    let error = "did not report its shares; upgrade it to this version";
                    self.errors.insert(id, error.to_owned());
                }
                continue;
            };
            if node.deleted.contains(&self.key) {
                self.deleted_old_shares.insert(id);
            }

            if let Some(can_sign) = can_sign {
                // A node's status covers only its own share. It ignores both a full key that is
                // still there and whether enough peers have shares of the same split.
                if distribution.has_full_key(id) {
                    *can_sign = true;
                } else if distribution.can_sign(id) == Some(false) {
                    *can_sign = false;
                }
            }

            // A node that has its share but still reports an error is misconfigured, which needs
            // fixing first.
            let is_misconfigured = self.errors.contains_key(&id) && distribution.has_own_share(id);
            if !is_misconfigured && let Some(problem) = distribution.problem(id, &self.names) {
                self.errors.insert(id, problem);
            }
        }
        self
    }

    /// Accounts for hardware signers, whose keys can't be imported, and for voting-only nodes,
    /// which don't need the key unless there is no other kind of node.
    pub(super) fn with_devices(mut self, facts: &Facts) -> Self {
        let has_signing_node = facts.nodes.iter().any(|node| !node.votes_only);
        for node in &facts.nodes {
            if self.nodes.get(&node.id) != Some(&Some(false)) {
                continue;
            }

            let has_device_error =
                node.device_keys.contains(&self.key) && self.errors.contains_key(&node.id);
            if node.votes_only && has_signing_node {
                self.votes_only.insert(node.id);
                self.errors.remove(&node.id);
            } else if facts.is_in_device(&self.key) && !has_device_error {
                self.errors.insert(node.id, NEEDS_DEVICE_ADVICE.to_owned());
            }
        }
        self
    }

    /// Tells the operator how to get the secret key to each node that lacks it. This doesn't apply
    /// to threshold keys or hardware signers, whose secrets are never sent.
    pub(super) fn with_copy_advice(mut self) -> Self {
        let sender = self
            .nodes
            .iter()
            .find(|(_, can_sign)| **can_sign == Some(true))
            .map(|(id, _)| self.names.get(*id));

        for (&id, error) in &mut self.errors {
            if error != NO_SECRET_KEY {
                continue;
            }

            let name = self.names.get(id);
            let fix = match &sender {
                Some(sender) => {
                    format!("run `quorate key send` on {sender}, or `quorate key import` on {name}")
                }
                None => format!("run `quorate key import` on {name}, then `quorate key send`"),
            };
            *error = format!("{NO_SECRET_KEY}; {fix}");
        }
        self
    }

    /// Returns whether every node that is expected to sign can do so.
    pub(crate) fn can_sign(&self) -> bool {
        self.nodes
            .iter()
            .all(|(id, can_sign)| *can_sign == Some(true) || self.votes_only.contains(id))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.can_sign() && self.errors.is_empty()
    }

    pub(crate) fn print(&self) {
        output::print(&Text::new(Style::Heading, self.key.to_string()));

        let mut table = Table::default().indented(2);
        for &id in self.nodes.keys() {
            let (style, state) = self.describe_node(id);
            table.row([Text::plain(self.names.get(id)), Text::new(style, state)]);
        }
        output::table(&table);

        for (&id, error) in &self.errors {
            output::print(&Text::plain(format!("  {}: {error}", self.names.get(id))));
        }
        if !self.deleted_old_shares.is_empty() {
            let nodes = join_with_and(self.deleted_old_shares.iter().map(|id| self.names.get(*id)));
            output::line(&format!("  deleted the old shares on {nodes}"));
        }
    }

    fn describe_node(&self, id: NodeId) -> (Style, &'static str) {
        match self.nodes.get(&id).copied().flatten() {
            Some(true) => (Style::Success, "can sign"),
            Some(false) if self.votes_only.contains(&id) => (Style::Dim, "voting only"),
            Some(false) => (Style::Error, "cannot sign"),
            None => (Style::Error, "unreachable"),
        }
    }
}

#[cfg(test)]
mod tests {
    use node::keys::KeyStatus;

    use super::*;

    #[test]
    fn every_node_that_cannot_sign_has_an_error() {
        let unreachable = NodeKeyStatus {
            node: NodeId(4),
            keys: Vec::new(),
            error: Some("connection refused".to_owned()),
        };
        let statuses = [
            status(1, None),
            status(2, Some("the PIN is wrong")),
            status(3, Some(NO_SECRET_KEY)),
            unreachable,
        ];

        let report = availability(&statuses);
        assert!(!report.is_complete());
        assert_eq!(
            [1, 2, 3, 4].map(|id| report.describe_node(NodeId(id)).1),
            ["can sign", "cannot sign", "cannot sign", "unreachable"]
        );
        assert_eq!(
            Vec::from_iter(report.errors.values()),
            [
                "the PIN is wrong",
                "this node does not have the secret key; run `quorate key send` on paris, or \
                 `quorate key import` on ohio",
                "connection refused"
            ]
        );

        assert!(availability(&statuses[..1]).is_complete());
    }

    #[test]
    fn a_key_that_no_node_can_send_must_be_imported_first() {
        let report = availability(&[
            status(1, Some("the PIN is wrong")),
            status(2, Some(NO_SECRET_KEY)),
        ]);

        let advice = &report.errors[&NodeId(2)];
        assert!(
            advice.ends_with("run `quorate key import` on node 2, then `quorate key send`"),
            "{advice}"
        );
    }

    fn availability(statuses: &[NodeKeyStatus]) -> KeyAvailability {
        let names = NodeNames(
            [
                (NodeId(1), "paris".to_owned()),
                (NodeId(3), "ohio".to_owned()),
            ]
            .into(),
        );
        KeyAvailability::new(key(), statuses, names).with_copy_advice()
    }

    fn status(node: u64, error: Option<&str>) -> NodeKeyStatus {
        NodeKeyStatus {
            node: NodeId(node),
            keys: vec![KeyStatus {
                key: key(),
                deterministic: None,
                error: error.map(str::to_owned),
            }],
            error: None,
        }
    }

    fn key() -> PublicKeyHash {
        "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap()
    }
}
