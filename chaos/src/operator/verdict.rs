//! Decides whether a second signature for one level breaks a promise.
//!
//! **Invariant:** each excuse is a limit that `docs/limits.md` names. None depends on a seed or a step.

use std::time::Duration;

/// How long two running clusters may need to notice each other.
pub(super) const DISCOVERY_GRACE: Duration = Duration::from_secs(3);

/// What is known about two signatures. A side is the node that answered, and the members that it reached.
#[derive(Clone, Debug, Default)]
pub(super) struct Case {
    /// The node that answered the second time has the first signature in its log.
    pub(super) is_in_own_log: bool,
    /// The chain had passed the level before the second cluster was created.
    pub(super) is_before_cluster: bool,
    /// A node of the first side has run version 0.6.0. The program under test never counts as that.
    pub(super) first_is_earlier: bool,
    pub(super) second_is_earlier: bool,
    /// How long the oldest process of the second side has run, if all of them are known.
    pub(super) second_age: Option<Duration>,
    /// The nodes of the first side that still run with the same disk.
    pub(super) informed_nodes: Vec<InformedNode>,
}

/// A running node that knows of the first signature.
#[derive(Clone, Copy, Debug)]
pub(super) struct InformedNode {
    /// The second side has recovered the cluster of this node.
    pub(super) is_lost: bool,
    /// It can order the node that answered the second time to stop.
    pub(super) can_fence: bool,
    /// For how long it could meet the second side, or since one of them has regained its majority.
    /// `None` if the network separates them, or neither knows the address of the other.
    pub(super) contact_time: Option<Duration>,
}

/// A verdict, with its reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Excused(&'static str),
    Broken(&'static str),
}

const DISCOVERY_IMPOSSIBLE: Verdict = Verdict::Excused("they cannot meet");
const NO_INFORMED_NODE: Verdict = Verdict::Excused("nobody who knows is running");
const DISCOVERY_PENDING: Verdict = Verdict::Excused("they have only just met");
const EARLIER: Verdict = Verdict::Excused("a side runs the earlier program");
const IN_OWN_LOG: Verdict =
    Verdict::Broken("signed twice, by a node that has the first signature in its log");
const OLD_LEVEL: Verdict =
    Verdict::Broken("signed twice, at a level from before the cluster existed");
const AT_START: Verdict = Verdict::Broken("signed twice, right after a start");
const DISCOVERABLE: Verdict = Verdict::Broken("signed twice, by nodes that could meet");

impl Case {
    pub(super) fn verdict(&self) -> Verdict {
        let informed_nodes = self.informed_nodes.iter();
        // A cluster must handle the lost nodes of version 0.6.0, but no others.
        let counting = informed_nodes.filter(|informed| informed.is_lost || !self.first_is_earlier);
        match counting.map(|informed| informed.contact_time).max() {
            _ if self.is_in_own_log => IN_OWN_LOG,
            _ if self
                .informed_nodes
                .iter()
                .any(|it| it.can_fence && it.contact_time >= Some(DISCOVERY_GRACE)) =>
            {
                DISCOVERABLE
            }
            _ if self.second_is_earlier => EARLIER,
            _ if self.is_before_cluster => OLD_LEVEL,
            _ if self.informed_nodes.is_empty() => NO_INFORMED_NODE,
            None => EARLIER,
            Some(None) => DISCOVERY_IMPOSSIBLE,
            // A cluster listens for longer than that before it signs.
            Some(Some(_)) if self.second_age.is_some_and(|age| age < DISCOVERY_GRACE) => AT_START,
            Some(Some(contact_time)) if contact_time < DISCOVERY_GRACE => DISCOVERY_PENDING,
            Some(Some(_)) => DISCOVERABLE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict if each knower could meet the second side for that many seconds.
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
        let earlier_node =
            |case: &mut Case| (case.is_in_own_log, case.second_is_earlier) = (true, true);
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
            (case.first_is_earlier, case.informed_nodes[0].is_lost) = (true, true)
        };
        assert_eq!(verdict(&contact_time, lost), DISCOVERABLE);
        let ordered = |case: &mut Case| {
            (case.second_is_earlier, case.informed_nodes[0].can_fence) = (true, true)
        };
        assert_eq!(verdict(&contact_time, ordered), DISCOVERABLE);
        assert_eq!(verdict(&[Some(2)], ordered), EARLIER);
    }
}
