//! Decides which load balancer serves the cluster that `quorate connect` was given.
//!
//! A baker host runs one load balancer per cluster. The given (`new`) cluster can take over an
//! existing one, for example after a recovery, so that the wallets can keep their signer URL.
//!
//! **Invariant:** a load balancer is never taken from a running cluster that has a key that the new
//! one lacks, or a chain that the new one is known to lack.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use node::facts::Roster;
use rules::names::Address;
use tezos::{ChainId, PublicKeyHash};

/// What is known about a cluster. Empty sets mean "unknown".
#[derive(Clone, Default)]
pub(crate) struct ClusterProfile {
    pub(crate) id: Option<String>,
    pub(crate) addresses: BTreeSet<Address>,
    pub(crate) keys: BTreeSet<PublicKeyHash>,
    pub(crate) chains: BTreeSet<ChainId>,
}

/// An existing load balancer.
pub(crate) struct Candidate {
    pub(crate) cluster: ClusterProfile,
    pub(crate) listen: SocketAddr,
    /// Whether its cluster can still sign, on nodes other than the new cluster's.
    pub(crate) is_running: bool,
    /// Whether none of its nodes responds, and its wallets are gone or point elsewhere.
    pub(crate) is_unused: bool,
}

#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Choice {
    /// Update the candidate with this index.
    Update(usize),
    /// The same, but the operator must confirm it because the cluster looks different.
    Replace(usize),
    Create,
}

/// Picks the candidate with the strongest affinity, if any. `listen` is the value of `--listen`.
pub(crate) fn choose(
    candidates: &[Candidate],
    new: &ClusterProfile,
    listen: Option<SocketAddr>,
) -> Choice {
    // In a tie, the first candidate wins.
    let best = candidates
        .iter()
        .enumerate()
        .filter_map(|(index, old)| Some((old.affinity(new, listen)?, index, old)))
        .min_by_key(|(affinity, ..)| *affinity);
    let Some((_, index, old)) = best else {
        return Choice::Create;
    };

    if old.cluster.looks_different_from(new) {
        Choice::Replace(index)
    } else {
        Choice::Update(index)
    }
}

/// Why a new cluster might take over a load balancer, strongest reason first.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Affinity {
    SameCluster,
    /// `--listen` names the load balancer's address.
    Requested,
    SameMachines,
    SameKeys,
    /// The old cluster's keys are unknown, so nothing shows that it is a different one.
    NothingKnown,
    Unused,
}

impl Candidate {
    /// Returns `None` if the new cluster must not take over this load balancer.
    ///
    /// The order of the tests matters. A cluster always keeps its own load balancer, however its
    /// keys have changed. The invariant comes next, so that not even `--listen` can cut a baker off
    /// from a working cluster. A recovery changes the cluster ID, so the later tests recognize a
    /// successor by its machines (recovery on a survivor) or by its keys (recovery from a backup).
    /// Keys don't suffice if the chains differ, as one key can also bake on a testnet.
    fn affinity(&self, new: &ClusterProfile, listen: Option<SocketAddr>) -> Option<Affinity> {
        let old = &self.cluster;
        if old.id.is_some() && old.id == new.id {
            return Some(Affinity::SameCluster);
        }
        if self.is_running && !old.is_covered_by(new) {
            return None;
        }

        if listen == Some(self.listen) {
            return Some(Affinity::Requested);
        }
        if !old.addresses.is_disjoint(&new.addresses) {
            return Some(Affinity::SameMachines);
        }

        // Requesting a different address means that the operator wants a second load balancer.
        if listen.is_some() {
            return None;
        }
        if old.has_other_chains(new) || old.has_other_keys(new) {
            return self.is_unused.then_some(Affinity::Unused);
        }
        Some(if old.keys.is_empty() {
            Affinity::NothingKnown
        } else {
            Affinity::SameKeys
        })
    }
}

impl ClusterProfile {
    pub(crate) fn from_roster(roster: &Roster) -> Self {
        // If one key can sign on any chain, the cluster has no fixed set of chains.
        let chains: Option<Vec<_>> = roster.keys.iter().map(|key| key.chains.clone()).collect();
        Self {
            id: roster.cluster_id.clone(),
            addresses: roster
                .nodes
                .iter()
                .map(|node| node.signer.clone())
                .collect(),
            keys: roster.keys.iter().map(|key| key.key).collect(),
            chains: chains.into_iter().flatten().flatten().collect(),
        }
    }

    /// Returns whether `new` has all of this running cluster's keys, and isn't known to lack any of
    /// its chains.
    fn is_covered_by(&self, new: &Self) -> bool {
        if !self.keys.is_subset(&new.keys) {
            return false;
        }
        if new.chains.is_empty() {
            return true;
        }

        // A running cluster reports its own chains, so there an empty set means all of them.
        !self.chains.is_empty() && self.chains.is_subset(&new.chains)
    }

    /// Returns whether switching to `new` needs confirmation. Replacing a node or recovering on a
    /// survivor keeps some addresses and keys, whereas an unrelated cluster that reuses one of the
    /// machines has only that address in common.
    fn looks_different_from(&self, new: &Self) -> bool {
        if self.addresses.is_disjoint(&new.addresses) {
            return true;
        }

        let keeps_all_addresses = self.addresses.is_subset(&new.addresses);
        !keeps_all_addresses && self.has_other_keys(new)
    }

    /// Returns whether this cluster's keys are known, and `new` has none of them.
    pub(crate) fn has_other_keys(&self, new: &Self) -> bool {
        !self.keys.is_empty() && self.keys.is_disjoint(&new.keys)
    }

    pub(super) fn has_other_chains(&self, new: &Self) -> bool {
        !self.chains.is_empty() && !new.chains.is_empty() && self.chains.is_disjoint(&new.chains)
    }
}

#[cfg(test)]
mod tests {
    use super::Choice::{Create, Replace, Update};
    use super::*;

    const KEY: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    const OTHER_KEY: &str = "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN";
    const MAINNET: &str = "NetXdQprcVkpaWU";
    const TESTNET: &str = "NetXvNVUNbWHxGt";

    fn cluster(id: &str, hosts: &[u8], key: &str, chain: &str) -> ClusterProfile {
        ClusterProfile {
            id: Some(id.to_owned()),
            addresses: hosts
                .iter()
                .map(|host| format!("10.0.0.{host}:6732").parse().unwrap())
                .collect(),
            keys: [key.parse().unwrap()].into(),
            chains: [chain.parse().unwrap()].into(),
        }
    }

    #[test]
    fn running_cluster_keeps_its_load_balancer_if_the_new_one_lacks_a_chain() {
        let listen = SocketAddr::from(([127, 0, 0, 1], 6732));
        let mut both = cluster("a", &[1, 2, 3], KEY, MAINNET);
        both.chains.insert(TESTNET.parse().unwrap());
        let old = [Candidate {
            cluster: both,
            listen,
            is_running: true,
            is_unused: false,
        }];

        let mut new = cluster("b", &[4], KEY, TESTNET);
        assert_eq!(choose(&old, &new, None), Create);
        assert_eq!(choose(&old, &new, Some(listen)), Create);

        new.chains.insert(MAINNET.parse().unwrap());
        assert_eq!(choose(&old, &new, None), Replace(0));
        new.chains.clear();
        assert_eq!(choose(&old, &new, None), Replace(0));
    }

    #[test]
    fn running_cluster_for_any_chain_keeps_its_load_balancer_from_a_restricted_one() {
        let listen = SocketAddr::from(([127, 0, 0, 1], 6732));
        let mut any_chain = cluster("a", &[1, 2, 3], KEY, MAINNET);
        any_chain.chains.clear();
        let mut old = [Candidate {
            cluster: any_chain,
            listen,
            is_running: true,
            is_unused: false,
        }];

        let new = cluster("b", &[4], KEY, TESTNET);
        assert_eq!(choose(&old, &new, None), Create);
        assert_eq!(choose(&old, &new, Some(listen)), Create);

        old[0].is_running = false;
        assert_eq!(choose(&old, &new, None), Replace(0));
    }

    #[test]
    fn only_the_same_cluster_or_its_successor_takes_over_a_load_balancer() {
        let listen = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));

        // The new cluster, `--listen`, and the choices while the old cluster is running and while
        // it is down.
        for (case, new, port, expected) in [
            (
                "a node was replaced",
                cluster("a", &[1, 2, 4], KEY, MAINNET),
                None,
                [Update(0), Update(0)],
            ),
            (
                "all nodes moved",
                cluster("a", &[4, 5, 6], KEY, MAINNET),
                None,
                [Replace(0), Replace(0)],
            ),
            (
                "recovery on a survivor",
                cluster("b", &[1], KEY, MAINNET),
                None,
                [Update(0), Update(0)],
            ),
            (
                "recovery from a backup",
                cluster("b", &[4], KEY, MAINNET),
                None,
                [Replace(0), Replace(0)],
            ),
            (
                "another baker",
                cluster("b", &[4], OTHER_KEY, MAINNET),
                None,
                [Create, Create],
            ),
            (
                "the same key on a testnet",
                cluster("b", &[4], KEY, TESTNET),
                None,
                [Create, Create],
            ),
            (
                "a reused machine",
                cluster("b", &[3], OTHER_KEY, TESTNET),
                None,
                [Create, Replace(0)],
            ),
            (
                "the old port",
                cluster("b", &[4], OTHER_KEY, TESTNET),
                Some(6732),
                [Create, Replace(0)],
            ),
            (
                "a new port",
                cluster("b", &[4], KEY, MAINNET),
                Some(6733),
                [Create, Create],
            ),
        ] {
            let choices = [true, false].map(|is_running| {
                let old = Candidate {
                    cluster: cluster("a", &[1, 2, 3], KEY, MAINNET),
                    listen: listen(6732),
                    is_running,
                    is_unused: false,
                };
                choose(&[old], &new, port.map(listen))
            });
            assert_eq!(choices, expected, "{case}");
        }
    }
}
