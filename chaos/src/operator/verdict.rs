//! Decides whether a double signature violates Quorate's guarantees.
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
    /// A node of the first side ran version 0.6.0. The program under test never counts as that.
    pub(super) first_is_earlier: bool,
    pub(super) second_is_earlier: bool,
    /// The uptime of the second side's oldest process, if all of its processes are known.
    pub(super) second_age: Option<Duration>,
    /// The nodes of the first side that still run with the same disk.
    pub(super) informed_nodes: Vec<InformedNode>,
}

/// A running node that knows of the first signature.
#[derive(Clone, Copy, Debug)]
pub(super) struct InformedNode {
    /// The second side has recovered the cluster of this node.
    pub(super) is_lost: bool,
    /// This node can fence the one that returned the second signature.
    pub(super) can_fence: bool,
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
const EARLIER: Verdict = Verdict::Excused("one side ran the earlier release");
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

        // Fencing must also work on version 0.6.0, so this comes before that release's excuse.
        let should_have_fenced = self
            .informed_nodes
            .iter()
            .any(|node| node.can_fence && node.contact_time >= Some(DISCOVERY_GRACE));
        if should_have_fenced {
            return DISCOVERABLE;
        }
        if self.second_is_earlier {
            return EARLIER;
        }
        if self.is_before_cluster {
            return OLD_LEVEL;
        }
        if self.informed_nodes.is_empty() {
            return NO_INFORMED_NODE;
        }

        // A cluster only has to detect nodes of version 0.6.0 if it has recovered their cluster.
        let detectable: Vec<_> = self
            .informed_nodes
            .iter()
            .filter(|node| node.is_lost || !self.first_is_earlier)
            .collect();
        if detectable.is_empty() {
            return EARLIER;
        }
        let Some(contact_time) = detectable.iter().filter_map(|node| node.contact_time).max()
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
            is_lost: false,
            can_fence: false,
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

        let earlier_node = |case: &mut Case| {
            case.is_in_own_log = true;
            case.second_is_earlier = true;
        };
        assert_eq!(verdict(&[], earlier_node), IN_OWN_LOG);
    }

    #[test]
    fn the_earlier_program_is_excused_unless_it_was_recovered() {
        let contact_time = [Some(9)];
        assert_eq!(
            verdict(&contact_time, |case| case.first_is_earlier = true),
            EARLIER
        );
        assert_eq!(
            verdict(&contact_time, |case| case.second_is_earlier = true),
            EARLIER
        );

        let lost = |case: &mut Case| {
            case.first_is_earlier = true;
            case.informed_nodes[0].is_lost = true;
        };
        assert_eq!(verdict(&contact_time, lost), DISCOVERABLE);

        let fenced = |case: &mut Case| {
            case.second_is_earlier = true;
            case.informed_nodes[0].can_fence = true;
        };
        assert_eq!(verdict(&contact_time, fenced), DISCOVERABLE);
        assert_eq!(verdict(&[Some(2)], fenced), EARLIER);
    }
}
