//! Decides whether a double signature violates Quorate's guarantees.
//!
//! | Exception | Condition |
//! |---|---|
//! | Discovery is impossible | The clusters are partitioned, or neither knows an address of the other. |
//! | No running node knows the first signature | Every node that logged it is off or has a different disk. |
//! | Discovery is still in progress | The clusters became reachable, or one regained quorum, less than three seconds ago, excluding time when the test was stalled. This doesn't apply if the second cluster has just started. |
//!
//! No exception applies to a node that has the first signature in its own log, or to a level that
//! predates the cluster.
//!
//! **Invariant:** every excuse is a limitation that `docs/reference/guarantees.md` lists or links to.
//! None depends on a seed or a step.

use std::time::Duration;

/// How long two running clusters can take to discover each other.
pub(super) const DISCOVERY_GRACE: Duration = Duration::from_secs(3);

/// The circumstances of two conflicting signatures. A signature's *side* is the node that returned
/// it, along with the members that this node could reach.
#[derive(Clone, Debug, Default)]
pub(super) struct Case {
    /// The node that returned the second signature has the first one in its log.
    pub(super) is_in_own_log: bool,
    /// The chain had passed the level before the second cluster was created.
    pub(super) is_before_cluster: bool,
    /// The uptime of the second side's oldest process, if all of its processes are known.
    pub(super) second_age: Option<Duration>,
    /// The nodes of the first side that still run with the same disk.
    pub(super) informed_nodes: Vec<InformedNode>,
}

/// A running node that knows of the first signature.
#[derive(Clone, Copy, Debug)]
pub(super) struct InformedNode {
    /// How long this node has been able to contact the second side. Regaining a quorum on either
    /// side resets it. `None` if they are partitioned, or neither knows the other's address.
    pub(super) contact_time: Option<Duration>,
}

/// A verdict, with its reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Excused(&'static str),
    Broken(&'static str),
}

const DISCOVERY_IMPOSSIBLE: Verdict = Verdict::Excused("discovery was impossible");
const NO_INFORMED_NODE: Verdict = Verdict::Excused("no running node knew the first signature");
const DISCOVERY_PENDING: Verdict = Verdict::Excused("discovery was still in progress");
const IN_OWN_LOG: Verdict =
    Verdict::Broken("double signed by a node that has the first signature in its log");
const OLD_LEVEL: Verdict =
    Verdict::Broken("double signed at a level from before the cluster existed");
const AT_START: Verdict = Verdict::Broken("double signed right after startup");
const DISCOVERABLE: Verdict =
    Verdict::Broken("double signed by nodes that could discover each other");

impl Case {
    pub(super) fn verdict(&self) -> Verdict {
        if self.is_in_own_log {
            return IN_OWN_LOG;
        }
        if self.is_before_cluster {
            return OLD_LEVEL;
        }
        if self.informed_nodes.is_empty() {
            return NO_INFORMED_NODE;
        }

        let Some(contact_time) = self
            .informed_nodes
            .iter()
            .filter_map(|node| node.contact_time)
            .max()
        else {
            return DISCOVERY_IMPOSSIBLE;
        };

        // At startup, a cluster must listen for longer than the grace period before it signs.
        if self.second_age.is_some_and(|age| age < DISCOVERY_GRACE) {
            return AT_START;
        }
        if contact_time < DISCOVERY_GRACE {
            return DISCOVERY_PENDING;
        }
        DISCOVERABLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict for informed nodes with these contact times, in seconds.
    fn verdict(contact_time: &[Option<u64>], change: impl FnOnce(&mut Case)) -> Verdict {
        let informed_nodes = contact_time.iter().map(|contact_time| InformedNode {
            contact_time: contact_time.map(Duration::from_secs),
        });
        let mut case = Case {
            informed_nodes: informed_nodes.collect(),
            ..Case::default()
        };
        change(&mut case);
        case.verdict()
    }

    #[test]
    fn one_informed_node_in_contact_past_the_grace_period_is_a_violation() {
        assert_eq!(verdict(&[], |_| ()), NO_INFORMED_NODE);
        assert_eq!(verdict(&[None, None], |_| ()), DISCOVERY_IMPOSSIBLE);
        assert_eq!(verdict(&[None, Some(2)], |_| ()), DISCOVERY_PENDING);
        assert_eq!(verdict(&[None, Some(3), Some(0)], |_| ()), DISCOVERABLE);
    }

    #[test]
    fn a_cluster_that_has_just_started_gets_no_grace() {
        let age =
            |seconds| move |case: &mut Case| case.second_age = Some(Duration::from_secs(seconds));
        assert_eq!(verdict(&[Some(0)], age(2)), AT_START);
        assert_eq!(verdict(&[Some(0)], age(3)), DISCOVERY_PENDING);
        assert_eq!(verdict(&[None], age(2)), DISCOVERY_IMPOSSIBLE);
    }

    #[test]
    fn own_log_and_old_levels_are_violations_without_discovery() {
        assert_eq!(
            verdict(&[], |case| case.is_before_cluster = true),
            OLD_LEVEL
        );
        assert_eq!(verdict(&[], |case| case.is_in_own_log = true), IN_OWN_LOG);
    }
}
