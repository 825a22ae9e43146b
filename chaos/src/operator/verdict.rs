//! Decides whether a second signature for one level breaks a promise.
//!
//! **Invariant:** each excuse is a limit that `docs/limits.md` names. None depends on a seed or a step.

use std::time::Duration;

/// How long two running clusters may need to notice each other.
pub(super) const GRACE: Duration = Duration::from_secs(3);

/// What is known about two signatures. A side is the node that answered, and the members that it reached.
#[derive(Clone, Debug, Default)]
pub(super) struct Case {
    /// The node that answered the second time has the first signature in its log.
    pub(super) is_one_node: bool,
    /// The chain had passed the level before the second cluster was created.
    pub(super) is_before_cluster: bool,
    /// A node of the first side has run version 0.6.0. The program under test never counts as that.
    pub(super) first_is_earlier: bool,
    pub(super) second_is_earlier: bool,
    /// How long the oldest process of the second side has run, if all of them are known.
    pub(super) second_age: Option<Duration>,
    /// The nodes of the first side that still run with the same disk.
    pub(super) knowers: Vec<Knower>,
}

/// A running node that knows of the first signature.
#[derive(Clone, Copy, Debug)]
pub(super) struct Knower {
    /// The second side has recovered the cluster of this node.
    pub(super) is_lost: bool,
    /// It can order the node that answered the second time to stop.
    pub(super) orders: bool,
    /// For how long it could meet the second side, or since one of them has regained its majority.
    /// `None` if the network separates them, or neither knows the address of the other.
    pub(super) met: Option<Duration>,
}

/// A verdict, with its reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Excused(&'static str),
    Broken(&'static str),
}

const CANNOT_MEET: Verdict = Verdict::Excused("they cannot meet");
const NOBODY_KNOWS: Verdict = Verdict::Excused("nobody who knows is running");
const JUST_MET: Verdict = Verdict::Excused("they have only just met");
const EARLIER: Verdict = Verdict::Excused("a side runs the earlier program");
const ONE_NODE: Verdict =
    Verdict::Broken("signed twice, by a node that has the first signature in its log");
const OLD_LEVEL: Verdict =
    Verdict::Broken("signed twice, at a level from before the cluster existed");
const AT_START: Verdict = Verdict::Broken("signed twice, right after a start");
const MET: Verdict = Verdict::Broken("signed twice, by nodes that could meet");

impl Case {
    pub(super) fn verdict(&self) -> Verdict {
        let knowers = self.knowers.iter();
        // A cluster must handle the lost nodes of version 0.6.0, but no others.
        let counting = knowers.filter(|knower| knower.is_lost || !self.first_is_earlier);
        match counting.map(|knower| knower.met).max() {
            _ if self.is_one_node => ONE_NODE,
            _ if self
                .knowers
                .iter()
                .any(|it| it.orders && it.met >= Some(GRACE)) =>
            {
                MET
            }
            _ if self.second_is_earlier => EARLIER,
            _ if self.is_before_cluster => OLD_LEVEL,
            _ if self.knowers.is_empty() => NOBODY_KNOWS,
            None => EARLIER,
            Some(None) => CANNOT_MEET,
            // A cluster listens for longer than that before it signs.
            Some(Some(_)) if self.second_age.is_some_and(|age| age < GRACE) => AT_START,
            Some(Some(met)) if met < GRACE => JUST_MET,
            Some(Some(_)) => MET,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict if each knower could meet the second side for that many seconds.
    fn verdict(met: &[Option<u64>], change: impl FnOnce(&mut Case)) -> Verdict {
        let knowers = met.iter().map(|met| Knower {
            is_lost: false,
            orders: false,
            met: met.map(Duration::from_secs),
        });
        let mut case = Case {
            knowers: knowers.collect(),
            ..Case::default()
        };
        change(&mut case);
        case.verdict()
    }

    #[test]
    fn one_knower_that_could_meet_ends_all_excuses() {
        assert_eq!(verdict(&[], |_| ()), NOBODY_KNOWS);
        assert_eq!(verdict(&[None, None], |_| ()), CANNOT_MEET);
        assert_eq!(verdict(&[None, Some(2)], |_| ()), JUST_MET);
        assert_eq!(verdict(&[None, Some(3), Some(0)], |_| ()), MET);
    }

    #[test]
    fn a_cluster_that_has_just_started_gets_no_grace() {
        let age =
            |seconds| move |case: &mut Case| case.second_age = Some(Duration::from_secs(seconds));
        assert_eq!(verdict(&[Some(0)], age(2)), AT_START);
        assert_eq!(verdict(&[Some(0)], age(3)), JUST_MET);
        assert_eq!(verdict(&[None], age(2)), CANNOT_MEET);
    }

    #[test]
    fn one_node_and_old_levels_need_no_meeting() {
        assert_eq!(
            verdict(&[], |case| case.is_before_cluster = true),
            OLD_LEVEL
        );
        let earlier_node =
            |case: &mut Case| (case.is_one_node, case.second_is_earlier) = (true, true);
        assert_eq!(verdict(&[], earlier_node), ONE_NODE);
    }

    #[test]
    fn the_earlier_program_is_excused_unless_it_was_recovered() {
        let met = [Some(9)];
        assert_eq!(verdict(&met, |case| case.first_is_earlier = true), EARLIER);
        assert_eq!(verdict(&met, |case| case.second_is_earlier = true), EARLIER);
        let lost =
            |case: &mut Case| (case.first_is_earlier, case.knowers[0].is_lost) = (true, true);
        assert_eq!(verdict(&met, lost), MET);
        let ordered =
            |case: &mut Case| (case.second_is_earlier, case.knowers[0].orders) = (true, true);
        assert_eq!(verdict(&met, ordered), MET);
        assert_eq!(verdict(&[Some(2)], ordered), EARLIER);
    }
}
