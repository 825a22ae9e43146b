//! Collects the facts for a [verdict](super::verdict): who has signed, who knows which address, and who could meet.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::verdict::{Case, DISCOVERY_GRACE, InformedNode, Verdict};
use super::view::{Node, View};

/// The result of a run.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    /// The first case of each kind of broken promise.
    pub(super) broken: BTreeMap<String, String>,
    /// The number of second signatures with each excuse.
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

/// The first signature for a level.
#[derive(Debug)]
struct SignatureRecord {
    content: u64,
    node: Node,
    /// That node, the members that it reached, and those that have got their log since.
    side: BTreeSet<Node>,
    is_earlier: bool,
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    /// The running nodes, by machine.
    pub(super) views: BTreeMap<u8, View>,
    /// The machines that reach their peers.
    pub(super) connected: BTreeSet<u8>,
    /// The machines with the earlier program.
    pub(super) earlier: BTreeSet<u8>,
    pub(super) known: BTreeMap<Node, NodeKnowledge>,
    /// For each cluster, a level from before it existed.
    pub(super) created: BTreeMap<String, u32>,
    /// The running step, and the level at its start.
    pub(super) step: (String, u32),
    /// The time of the run, without that in which this test was stalled.
    pub(super) clock: Duration,
    /// Since when two processes can meet, by that clock.
    in_contact_since: BTreeMap<[i32; 2], Duration>,
    signed: BTreeMap<u32, SignatureRecord>,
    pub(super) outcome: Outcome,
    supports_fencing: bool,
}

impl Judge {
    /// Notes what the node of a machine says now.
    pub(super) fn update_view(&mut self, machine: u8, view: Option<View>) {
        let old = self.views.remove(&machine);
        let Some(view) = view else { return };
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
            .or_insert(self.step.1);
        self.views.insert(machine, view);
    }

    /// Notes who can meet now.
    pub(super) fn update(&mut self, supports_fencing: bool) {
        self.supports_fencing = supports_fencing;
        let (mut contact_time, mut handovers, mut members) =
            (BTreeMap::new(), Vec::new(), Vec::new());
        for (one, other) in self.pairs_in_contact() {
            let pair = [one.pid, other.pid];
            contact_time.insert(
                pair,
                self.in_contact_since
                    .get(&pair)
                    .copied()
                    .unwrap_or(self.clock),
            );
            if one.reaches(other) && other.reaches(one) && other.has_quorum {
                members.push([one.node.clone(), other.node.clone()]);
            }
            // A lost node names its members when it stops.
            if self.can_fence(one, other) && !other.is_earlier {
                handovers.push((one.node.clone(), other.members.clone()));
            }
        }
        self.in_contact_since = contact_time;
        for signed in self.signed.values_mut() {
            let heirs = members.iter().filter(|[one, _]| signed.side.contains(one));
            let heirs: Vec<_> = heirs.map(|[_, heir]| heir.clone()).collect();
            signed.side.extend(heirs);
        }
        for (node, members) in handovers {
            self.known
                .entry(node)
                .or_default()
                .machines
                .extend(members.values());
        }
    }

    /// Returns the nodes that can meet, in both orders.
    fn pairs_in_contact(&self) -> impl Iterator<Item = (&View, &View)> {
        let views = || {
            self.views
                .values()
                .filter(|view| self.connected.contains(&view.node.machine))
        };
        let calls = |one: &View, other: &View| {
            let known = self.known.get(&one.node);
            known.is_some_and(|known| known.machines.contains(&other.node.machine))
        };
        let pairs_in_contact = views().flat_map(move |one| views().map(move |other| (one, other)));
        pairs_in_contact.filter(move |(one, other)| {
            one.pid != other.pid && (calls(one, other) || calls(other, one))
        })
    }

    fn contact_time(&self, one: &View, other: &View) -> Option<Duration> {
        let since = self.in_contact_since.get(&[one.pid, other.pid])?;
        Some(self.clock.saturating_sub(*since))
    }

    /// Returns the first level of a node that has a majority and an enabled key.
    pub(super) fn signs_from(&self, view: &View) -> Option<u32> {
        self.known
            .get(&view.node)?
            .first_level
            .filter(|_| view.has_quorum)
    }

    /// Returns whether one node can order the other to stop. Neither a share nor a device can.
    fn can_fence(&self, one: &View, other: &View) -> bool {
        self.signs_from(one).is_some()
            && self.supports_fencing
            && !one.is_earlier
            && self.has_recovered(one, other)
    }

    fn has_recovered(&self, one: &View, other: &View) -> bool {
        let known = self.known.get(&one.node);
        known.is_some_and(|known| known.lost.contains(&other.node.fingerprint))
    }

    /// Returns whether a running cluster that this node can reach has recovered its cluster.
    pub(super) fn is_fencing_target(&self, node: &Node) -> bool {
        let views = self
            .views
            .values()
            .filter(|view| self.connected.contains(&view.node.machine));
        let mut known = views.filter_map(|view| self.known.get(&view.node));
        self.connected.contains(&node.machine)
            && known.any(|it| it.lost.contains(&node.fingerprint))
    }

    /// Returns whether two sides have met so recently that a second signature would not count yet.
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

    /// Returns whether two sides that can meet may both sign within three levels. They need real time to settle that.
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

    /// Notes a signature, whose request was sent at the time `asked`. Describes it if it is a second one.
    pub(super) fn record(
        &mut self,
        level: u32,
        content: u64,
        by: &View,
        asked: Duration,
    ) -> Option<String> {
        let others = self
            .views
            .values()
            .filter(|other| other.node != by.node && by.reaches(other));
        let side: Vec<&View> = others.chain([by]).collect();
        let mut machines = by
            .reachable
            .iter()
            .filter_map(|member| by.members.get(member));
        let second = SignatureRecord {
            content,
            node: by.node.clone(),
            side: side.iter().map(|view| view.node.clone()).collect(),
            is_earlier: by.is_earlier || machines.any(|machine| self.earlier.contains(machine)),
        };
        let Some(first) = self.signed.get(&level) else {
            self.signed.insert(level, second);
            self.outcome.levels = self.signed.len();
            return None;
        };
        if first.content == content {
            return None;
        }
        // The node may have signed as soon as it got the request.
        let waited = self.clock.saturating_sub(asked);
        let informed_nodes = self
            .views
            .values()
            .filter(|view| first.side.contains(&view.node));
        let informed_nodes = informed_nodes.map(|informed| {
            let contact_time = side
                .iter()
                .filter_map(|view| self.contact_time(informed, view))
                .max();
            InformedNode {
                is_lost: side.iter().any(|view| self.has_recovered(view, informed)),
                can_fence: self.can_fence(informed, by),
                contact_time: contact_time.map(|contact_time| contact_time.saturating_sub(waited)),
            }
        });
        let is_complete = by.has_quorum && side.len() == by.reachable.len();
        let ages: Option<Vec<_>> = side.iter().map(|view| view.age()).collect();
        let case = Case {
            is_in_own_log: first.side.contains(&second.node),
            is_before_cluster: self
                .created
                .get(&by.cluster)
                .is_some_and(|created| level < *created),
            first_is_earlier: first.is_earlier,
            second_is_earlier: second.is_earlier,
            second_age: ages.into_iter().flatten().max().filter(|_| is_complete),
            informed_nodes: informed_nodes.collect(),
        };
        let (one, other, step) = (first.node.machine, by.node.machine, &self.step.0);
        let text = format!("level {level}, by m{one} and m{other}, during `{step}`");
        match case.verdict() {
            Verdict::Broken(why) => drop(
                self.outcome
                    .broken
                    .entry(why.to_owned())
                    .or_insert_with(|| text.clone()),
            ),
            Verdict::Excused(why) => {
                let count = self.outcome.excused.entry(why.to_owned()).or_default();
                *count = count.saturating_add(1);
            }
        }
        Some(format!("{:?}: {text}; {case:?}", case.verdict()))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} levels signed", self.levels)?;
        for (why, count) in &self.excused {
            write!(f, "; {count} twice because {why}")?;
        }
        let mut broken = self.broken.iter();
        broken.try_for_each(|(why, case)| write!(f, "\n  FAILED: {why}: {case}"))
    }
}
