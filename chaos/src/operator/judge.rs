//! Collects the facts for a [verdict](super::verdict): which nodes have signed, which addresses
//! they know, and which of them are *in contact*. Two nodes are in contact if the network connects
//! them and at least one knows the other's address.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::verdict::{Case, DISCOVERY_GRACE, InformedNode, Verdict};
use super::view::{Node, View};

/// The result of a run.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    /// The first occurrence of each kind of violation.
    pub(super) broken: BTreeMap<String, String>,
    /// The number of double signatures that each known limitation excused.
    excused: BTreeMap<String, u32>,
    levels: usize,
}

/// What a node has stored.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeKnowledge {
    /// The machines of members, former members and lost nodes.
    pub(super) machines: BTreeSet<u8>,
    /// The fingerprints of lost nodes.
    pub(super) lost: BTreeSet<String>,
    /// The first level of the key, if that is enabled.
    pub(super) first_level: Option<u32>,
}

/// A signature, and the nodes that know about it.
#[derive(Debug)]
struct SignatureRecord {
    content: u64,
    node: Node,
    /// The signing node, the members that it could reach, and any that have since replicated their
    /// log.
    side: BTreeSet<Node>,
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    /// The running nodes, by machine.
    pub(super) views: BTreeMap<u8, View>,
    /// The machines that reach their peers.
    pub(super) connected: BTreeSet<u8>,
    pub(super) known: BTreeMap<Node, NodeKnowledge>,
    /// For each cluster, a level from before it existed.
    pub(super) created: BTreeMap<String, u32>,
    /// The description of the current step.
    pub(super) step: String,
    /// The level at which the current step began.
    pub(super) step_level: u32,
    /// The time since the run began, excluding stalls.
    pub(super) clock: Duration,
    /// When each pair of process IDs came into contact, according to `clock`.
    in_contact_since: BTreeMap<[i32; 2], Duration>,
    /// The first signature at each level.
    signed: BTreeMap<u32, SignatureRecord>,
    pub(super) outcome: Outcome,
    supports_fencing: bool,
}

impl Judge {
    /// Records a node's current view, or `None` if it isn't responding.
    pub(super) fn update_view(&mut self, machine: u8, view: Option<View>) {
        let old = self.views.remove(&machine);
        let Some(view) = view else { return };

        // Regaining a quorum restarts the grace period for discovery.
        if view.has_quorum && old.is_some_and(|old| !old.has_quorum) {
            self.in_contact_since
                .retain(|pair, _| !pair.contains(&view.pid));
        }

        let known = self.known.entry(view.node.clone()).or_default();
        known
            .machines
            .extend(view.members.values().chain(view.lost.values()));
        known.lost.extend(view.lost.keys().cloned());

        self.created
            .entry(view.cluster.clone())
            .or_insert(self.step_level);
        self.views.insert(machine, view);
    }

    /// Recomputes which nodes are in contact, and what they have learned from each other.
    pub(super) fn update(&mut self, supports_fencing: bool) {
        self.supports_fencing = supports_fencing;

        let mut in_contact_since = BTreeMap::new();
        let mut replications = Vec::new();
        let mut handovers = Vec::new();
        for (one, other) in self.pairs_in_contact() {
            let pair = [one.pid, other.pid];
            let since = self.in_contact_since.get(&pair).copied();
            in_contact_since.insert(pair, since.unwrap_or(self.clock));

            if one.reaches(other) && other.reaches(one) && other.has_quorum {
                replications.push((one.node.clone(), other.node.clone()));
            }
            // A fenced node hands over its member list when it stops.
            if self.can_fence(one, other) {
                handovers.push((one.node.clone(), other.members.clone()));
            }
        }
        self.in_contact_since = in_contact_since;

        for signature in self.signed.values_mut() {
            let replicas: Vec<_> = replications
                .iter()
                .filter(|(source, _)| signature.side.contains(source))
                .map(|(_, replica)| replica.clone())
                .collect();
            signature.side.extend(replicas);
        }

        for (node, members) in handovers {
            let known = self.known.entry(node).or_default();
            known.machines.extend(members.values());
        }
    }

    /// Returns each pair twice, once in each order.
    fn pairs_in_contact(&self) -> impl Iterator<Item = (&View, &View)> {
        self.connected_views()
            .flat_map(move |one| self.connected_views().map(move |other| (one, other)))
            .filter(|(one, other)| one.pid != other.pid)
            .filter(move |(one, other)| {
                self.knows_address(one, other) || self.knows_address(other, one)
            })
    }

    fn connected_views(&self) -> impl Iterator<Item = &View> {
        self.views
            .values()
            .filter(move |view| self.connected.contains(&view.node.machine))
    }

    fn knows_address(&self, one: &View, other: &View) -> bool {
        let known = self.known.get(&one.node);
        known.is_some_and(|known| known.machines.contains(&other.node.machine))
    }

    fn contact_time(&self, one: &View, other: &View) -> Option<Duration> {
        let since = self.in_contact_since.get(&[one.pid, other.pid])?;
        Some(self.clock.saturating_sub(*since))
    }

    /// Returns the key's first level, if the node has a quorum and the key is enabled.
    pub(super) fn signs_from(&self, view: &View) -> Option<u32> {
        if !view.has_quorum {
            return None;
        }
        self.known.get(&view.node)?.first_level
    }

    fn can_fence(&self, one: &View, other: &View) -> bool {
        self.signs_from(one).is_some() && self.supports_fencing && self.has_recovered(one, other)
    }

    fn has_recovered(&self, one: &View, other: &View) -> bool {
        let known = self.known.get(&one.node);
        known.is_some_and(|known| known.lost.contains(&other.node.fingerprint))
    }

    /// Returns whether `node` can reach a running cluster that was recovered from its own.
    pub(super) fn is_fencing_target(&self, node: &Node) -> bool {
        if !self.connected.contains(&node.machine) {
            return false;
        }

        self.connected_views()
            .filter_map(|view| self.known.get(&view.node))
            .any(|known| known.lost.contains(&node.fingerprint))
    }

    /// Returns whether two sides came into contact so recently that double signing would be
    /// excused.
    pub(super) fn is_discovery_pending(&self) -> bool {
        let limit = DISCOVERY_GRACE.saturating_add(Duration::from_secs(2));
        let mut strangers = self
            .pairs_in_contact()
            .filter(|(one, other)| !one.reaches(other));
        strangers.any(|(one, other)| {
            self.contact_time(one, other)
                .is_none_or(|contact_time| contact_time < limit)
        })
    }

    /// Returns whether two sides in contact could both sign within three levels. The chain must not
    /// skip ahead then, because they need real time to resolve the conflict.
    pub(super) fn is_contested(&self, level: u32) -> bool {
        let soon = level.saturating_add(3);
        let is_due = |view: &View| self.signs_from(view).is_some_and(|first| first <= soon);
        self.pairs_in_contact()
            .any(|(one, other)| !one.reaches(other) && is_due(one) && is_due(other))
    }

    /// Returns the highest level that was signed below this one.
    pub(super) fn signed_below(&self, level: u32) -> Option<u32> {
        self.signed
            .range(..level)
            .next_back()
            .map(|(level, _)| *level)
    }

    pub(super) fn is_signed(&self, level: u32) -> bool {
        self.signed.contains_key(&level)
    }

    /// Records a signature. If it conflicts with an earlier one, returns the verdict for the log.
    pub(super) fn record(
        &mut self,
        level: u32,
        content: u64,
        signer: &View,
        requested_at: Duration,
    ) -> Option<String> {
        let Some(first) = self.signed.get(&level) else {
            let signature = SignatureRecord {
                content,
                node: signer.node.clone(),
                side: self
                    .side_of(signer)
                    .iter()
                    .map(|view| view.node.clone())
                    .collect(),
            };
            self.signed.insert(level, signature);
            self.outcome.levels = self.signed.len();
            return None;
        };
        if first.content == content {
            return None;
        }

        let case = self.build_case(level, first, signer, requested_at);
        let verdict = case.verdict();
        let description = format!(
            "level {level}, by m{} and m{}, during `{}`",
            first.node.machine, signer.node.machine, self.step
        );

        match verdict {
            Verdict::Broken(reason) => {
                self.outcome
                    .broken
                    .entry(reason.to_owned())
                    .or_insert_with(|| description.clone());
            }
            Verdict::Excused(reason) => {
                let count = self.outcome.excused.entry(reason.to_owned()).or_default();
                *count = count.saturating_add(1);
            }
        }
        Some(format!("{verdict:?}: {description}; {case:?}"))
    }

    /// Describes the circumstances in which `signer` contradicted the `first` signature.
    fn build_case(
        &self,
        level: u32,
        first: &SignatureRecord,
        signer: &View,
        requested_at: Duration,
    ) -> Case {
        let side = self.side_of(signer);

        // The node may have signed as soon as the request arrived, so later contact doesn't count.
        let waited = self.clock.saturating_sub(requested_at);
        let informed_nodes = self
            .views
            .values()
            .filter(|view| first.side.contains(&view.node))
            .map(|informed| {
                let contact_time = side
                    .iter()
                    .filter_map(|view| self.contact_time(informed, view))
                    .max();
                InformedNode {
                    contact_time: contact_time.map(|time| time.saturating_sub(waited)),
                }
            })
            .collect();

        let is_side_complete = signer.has_quorum && side.len() == signer.reachable.len();
        let ages: Option<Vec<_>> = side.iter().map(|view| view.age()).collect();
        let second_age = match ages {
            Some(ages) if is_side_complete => ages.into_iter().max(),
            _ => None,
        };

        Case {
            is_in_own_log: first.side.contains(&signer.node),
            is_before_cluster: self
                .created
                .get(&signer.cluster)
                .is_some_and(|created| level < *created),
            second_age,
            informed_nodes,
        }
    }

    /// Returns `signer` and the running members that it can reach.
    fn side_of<'a>(&'a self, signer: &'a View) -> Vec<&'a View> {
        self.views
            .values()
            .filter(|other| other.node != signer.node && signer.reaches(other))
            .chain([signer])
            .collect()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} levels signed", self.levels)?;
        for (reason, count) in &self.excused {
            write!(f, "; {count} double signed because {reason}")?;
        }
        for (reason, case) in &self.broken {
            write!(f, "\n  FAILED: {reason}: {case}")?;
        }
        Ok(())
    }
}
