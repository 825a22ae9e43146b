//! Decides whether the load balancer may switch to a new node list without the operator.
//!
//! The *trusted* nodes are those in the `ConnectionRecord`, which this host stores for the cluster.
//! The record *pins* each node by the fingerprint of the identity key with which the node signs its
//! list.
//!
//! **Invariant:** a list is accepted only if a majority of the currently trusted nodes have signed
//! it. A trusted node keeps its address until it has responded at the new one.
//!
//! This keeps one compromised node from redirecting the baker. The majority is counted among the
//! recorded nodes rather than the listed ones, because a forged list could otherwise supply its own
//! voters. Each accepted list becomes the trusted set for the next change. After a recovery, no
//! such majority exists, and the operator must run `quorate connect ADDRESS`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rules::member::Fingerprint;
use status::phrasing::join_with_and;

use super::record::{ConnectionRecord, Node};

/// The responses to one round of requests, by the address of the monitoring API that was asked.
#[derive(Default)]
pub(crate) struct Responses {
    pub(super) by_address: BTreeMap<String, Response>,
}

pub(super) enum Response {
    /// A list whose signature has been verified.
    Signed(Fingerprint, NodeList),
    Invalid,
    Unreachable,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct NodeList {
    pub(crate) cluster_id: String,
    pub(crate) nodes: BTreeSet<Node>,
}

/// A list, and the identity key that has signed it.
struct Vote<'a> {
    voter: Fingerprint,
    list: &'a NodeList,
}

/// Why the current list stays. Contains the reason why each missing signature is missing.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct NoMajority(pub(crate) Vec<String>);

/// Returns the list that a majority of the trusted nodes have signed.
///
/// Votes are counted by identity key, so a node that responds at several addresses counts once.
/// Unproven moves are undone before the lists are compared, so that nodes that disagree only about
/// an unusable address still vote for the same list.
pub(crate) fn decide(
    record: &ConnectionRecord,
    responses: &Responses,
) -> Result<NodeList, NoMajority> {
    let mut voters_by_list: BTreeMap<NodeList, BTreeSet<Fingerprint>> = BTreeMap::new();
    let mut reasons = Vec::new();
    for node in &record.nodes {
        match responses.vote_of(node, record) {
            Ok(Vote { voter, list }) => {
                let list = responses.without_unproven_moves(list, record);
                voters_by_list.entry(list).or_default().insert(voter);
            }
            Err(reason) => reasons.push(format!("{} {reason}", node.name)),
        }
    }

    for (list, voters) in &voters_by_list {
        if voters.len() > record.nodes.len() / 2 {
            return Ok(list.clone());
        }
    }

    if voters_by_list.len() > 1 {
        reasons.push("the nodes report different lists".to_owned());
    }
    Err(NoMajority(reasons))
}

impl Responses {
    /// Restores the recorded address of each trusted node that hasn't responded at its listed one.
    /// A listed address can be unusable, because the node is behind NAT, or because it is down and
    /// its peers have guessed its ports. That must neither cost us the node nor block other
    /// changes.
    fn without_unproven_moves(&self, list: &NodeList, record: &ConnectionRecord) -> NodeList {
        let key_at = |node: &Node| self.signed_at(node).map(|vote| vote.voter);

        let mut nodes = BTreeSet::new();
        for mut node in list.nodes.iter().cloned() {
            let is_same = |old: &&Node| old.fingerprint.or_else(|| key_at(old)) == node.fingerprint;
            let responds_at_listed_address = key_at(&node) == node.fingerprint;
            if !responds_at_listed_address && let Some(old) = record.nodes.iter().find(is_same) {
                node.signer = old.signer.clone();
                node.ops_port = old.ops_port;
            }
            nodes.insert(node);
        }
        NodeList {
            cluster_id: list.cluster_id.clone(),
            nodes,
        }
    }

    /// Returns the addresses to which trusted nodes may have moved. One trusted node's word is
    /// enough to try them.
    pub(super) fn new_addresses(&self, record: &ConnectionRecord) -> BTreeSet<String> {
        let votes = Vec::from_iter(
            record
                .nodes
                .iter()
                .filter_map(|node| self.vote_of(node, record).ok()),
        );
        let pinned = record.nodes.iter().filter_map(|node| node.fingerprint);

        let mut new_addresses = BTreeSet::new();
        for trusted in pinned.chain(votes.iter().map(|vote| vote.voter)) {
            for vote in &votes {
                let listed = vote
                    .list
                    .nodes
                    .iter()
                    .find(|node| node.fingerprint == Some(trusted));
                new_addresses.extend(listed.map(Node::ops_address));
            }
        }
        new_addresses.retain(|address| !self.by_address.contains_key(address));
        new_addresses
    }

    /// Returns the list that a trusted node has signed. The error follows the node's name.
    fn vote_of(&self, node: &Node, record: &ConnectionRecord) -> Result<Vote<'_>, &'static str> {
        let signed = match node.fingerprint {
            // The signature identifies the node, so one that has moved can vote from its new
            // address.
            Some(pinned) => self
                .by_address
                .values()
                .filter_map(Response::signed)
                .find(|vote| vote.voter == pinned),
            // Version 0.7.0 stored only addresses, so the first key that we see at each of them is
            // trusted.
            None => self.signed_at(node),
        };
        let Vote { voter, list } = signed.ok_or_else(|| self.why_no_vote(node))?;

        if record
            .cluster_id
            .as_ref()
            .is_some_and(|id| *id != list.cluster_id)
        {
            return Err("belongs to a different cluster");
        }
        // An accepted list becomes the trusted set. An empty one could never reach a majority
        // again, and an unpinned node would give a vote to whoever responds at its address.
        if list.nodes.is_empty() || list.nodes.iter().any(|node| node.fingerprint.is_none()) {
            return Err("sent an incomplete list");
        }
        Ok(Vote { voter, list })
    }

    fn why_no_vote(&self, node: &Node) -> &'static str {
        match self.by_address.get(&node.ops_address()) {
            Some(Response::Signed(..)) => "has a different identity key",
            Some(Response::Invalid) => "sent no valid signature",
            Some(Response::Unreachable) | None => "is unreachable",
        }
    }

    fn signed_at(&self, node: &Node) -> Option<Vote<'_>> {
        self.by_address.get(&node.ops_address())?.signed()
    }
}

impl Response {
    const fn signed(&self) -> Option<Vote<'_>> {
        match self {
            Self::Signed(voter, list) => Some(Vote {
                voter: *voter,
                list,
            }),
            Self::Invalid | Self::Unreachable => None,
        }
    }
}

impl fmt::Display for NoMajority {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "no node list is signed by a majority of the trusted nodes ({})",
            join_with_and(&self.0)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_at(id: u8, host: u8) -> Node {
        Node {
            name: format!("n{id}").parse().unwrap(),
            signer: format!("10.0.0.{host}:6732").parse().unwrap(),
            ops_port: 7201,
            fingerprint: Some(Fingerprint([id; 32])),
        }
    }

    fn list(ids: &[u8]) -> NodeList {
        NodeList {
            cluster_id: "aa".to_owned(),
            nodes: ids.iter().map(|id| node_at(*id, *id)).collect(),
        }
    }

    fn record() -> ConnectionRecord {
        let mut record =
            ConnectionRecord::new("127.0.0.1:6732".parse().unwrap(), list(&[1, 2, 3]).nodes);
        record.cluster_id = Some("aa".to_owned());
        record
    }

    /// Each pair is a signer and the host at which it responds.
    fn signed(signers: &[(u8, u8)], list: &NodeList) -> Responses {
        let response = |&(id, host): &(u8, u8)| {
            (
                node_at(id, host).ops_address(),
                Response::Signed(Fingerprint([id; 32]), list.clone()),
            )
        };
        Responses {
            by_address: signers.iter().map(response).collect(),
        }
    }

    #[test]
    fn a_new_list_needs_a_majority_of_distinct_trusted_keys() {
        let new = list(&[1, 2, 4]);
        assert_eq!(
            decide(&record(), &signed(&[(1, 1), (2, 2)], &new)),
            Ok(new.clone())
        );

        let alone = [(1, 1)];
        let with_the_newcomer = [(1, 1), (4, 4)];
        let with_impostors = [(1, 1), (8, 2), (9, 3)];
        let relayed = [(1, 1), (1, 2), (1, 3)];
        for signers in [&alone[..], &with_the_newcomer, &with_impostors, &relayed] {
            std::assert_matches!(
                decide(&record(), &signed(signers, &new)),
                Err(NoMajority(_)),
                "{signers:?}"
            );
        }
    }

    #[test]
    fn signatures_on_different_lists_do_not_add_up() {
        let mut responses = signed(&[(1, 1)], &list(&[1, 2, 4]));
        responses
            .by_address
            .extend(signed(&[(2, 2)], &list(&[1, 2, 5])).by_address);
        let refusal = decide(&record(), &responses).unwrap_err().to_string();
        assert!(
            refusal.contains("n3 is unreachable and the nodes report different lists"),
            "{refusal}"
        );
    }

    #[test]
    fn a_recovered_cluster_or_an_empty_list_is_not_followed() {
        for list in [
            NodeList {
                cluster_id: "bb".to_owned(),
                ..list(&[1, 2, 3])
            },
            list(&[]),
        ] {
            decide(&record(), &signed(&[(1, 1), (2, 2), (3, 3)], &list)).unwrap_err();
        }
    }

    #[test]
    fn moved_nodes_vote_from_their_new_addresses() {
        let moved = NodeList {
            nodes: [node_at(1, 1), node_at(2, 22), node_at(3, 33)].into(),
            ..list(&[])
        };
        let new_addresses = signed(&[(1, 1)], &moved).new_addresses(&record());
        assert_eq!(
            Vec::from_iter(new_addresses),
            ["10.0.0.22:7201", "10.0.0.33:7201"]
        );
        assert!(
            signed(&[(9, 1)], &moved)
                .new_addresses(&record())
                .is_empty()
        );

        assert_eq!(
            decide(&record(), &signed(&[(1, 1), (2, 22), (3, 33)], &moved)),
            Ok(moved.clone())
        );
        assert_eq!(
            decide(&record(), &signed(&[(1, 1), (2, 2)], &moved)),
            Ok(list(&[1, 2, 3]))
        );
    }

    #[test]
    fn an_unusable_address_does_not_block_other_changes() {
        let guessed = NodeList {
            nodes: [node_at(1, 1), node_at(2, 2), node_at(3, 33), node_at(4, 4)].into(),
            ..list(&[])
        };
        let mut responses = signed(&[(1, 1)], &guessed);
        responses
            .by_address
            .extend(signed(&[(2, 2)], &list(&[1, 2, 3, 4])).by_address);
        assert_eq!(decide(&record(), &responses), Ok(list(&[1, 2, 3, 4])));
    }

    #[test]
    fn an_adopted_installation_pins_the_keys_once_a_majority_is_upgraded() {
        let current = list(&[1, 2, 3]);
        let unpinned = current.nodes.iter().map(|node| Node {
            fingerprint: None,
            ..node.clone()
        });
        let adopted = ConnectionRecord::new(record().listen, unpinned.collect());

        let mut responses = signed(&[(1, 1)], &current);
        responses
            .by_address
            .extend([2, 3].map(|id| (node_at(id, id).ops_address(), Response::Invalid)));
        decide(&adopted, &responses).unwrap_err();

        responses
            .by_address
            .extend(signed(&[(2, 2)], &current).by_address);
        assert_eq!(decide(&adopted, &responses), Ok(current));
    }
}
