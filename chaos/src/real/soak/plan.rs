//! Chooses the soak test's next fault.

use std::fmt;

use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use serde::Serialize;

/// The machine that is never stopped during the rounds, because a restart would hide a leak. It
/// isn't the first one, which HAProxy prefers, so that HAProxy still has to fail over.
pub(super) const LONG_LIVED: u64 = 2;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) enum FaultKind {
    Upgrade,
    /// The node receives SIGTERM, and restarts as soon as it has exited.
    Restart,
    /// The node stays down for 1 to 12 s after `kill -9`.
    Kill,
    /// The machine drops off the network for 1 to 12 s, and loses unsynced writes.
    PowerCut,
    /// After a power cut, the disk is wiped and a new node joins at the same address.
    Replacement,
    /// Two nodes lose all packets between them for 30 s.
    FailedLink,
    /// All of the machine's round trips take 0.1 to 3.2 s longer, for 30 s.
    SlowLink,
    /// Every fsync takes 0.1 to 3.2 s longer, for 30 s.
    SlowDisk,
    /// Fsyncs stall for 1.4 s about every five seconds, for 30 s.
    Stalls,
    /// All three disks run so low for 30 s that every node releases its reserve.
    LowSpace,
    /// A slow link hits the node to which the load balancer is sending requests.
    SlowFirstNode,
    /// The keys' original policies are applied again, which must change nothing.
    ReplayedApply,
    NewerVersion,
    /// All machines lose power. This happens before the first round and after the last, even with
    /// `--only`.
    JointPowerCut,
}

impl FaultKind {
    /// Each round injects these once on the leader and once on a follower.
    const PER_ROLE: [Self; 9] = [
        Self::Restart,
        Self::Kill,
        Self::PowerCut,
        Self::Replacement,
        Self::FailedLink,
        Self::SlowLink,
        Self::SlowDisk,
        Self::Stalls,
        Self::ReplayedApply,
    ];

    /// Each round injects these once.
    const WITHOUT_ROLE: [Self; 2] = [Self::SlowFirstNode, Self::LowSpace];

    pub(super) const fn stops_node(self) -> bool {
        match self {
            Self::Upgrade
            | Self::Restart
            | Self::Kill
            | Self::PowerCut
            | Self::Replacement
            | Self::JointPowerCut => true,
            Self::SlowLink
            | Self::SlowDisk
            | Self::Stalls
            | Self::SlowFirstNode
            | Self::FailedLink
            | Self::LowSpace
            | Self::ReplayedApply
            | Self::NewerVersion => false,
        }
    }

    /// Returns how many levels one such fault may cost.
    pub(super) const fn lost_levels_max(self) -> usize {
        match self {
            Self::SlowFirstNode => 3,
            Self::SlowLink | Self::SlowDisk | Self::Stalls | Self::JointPowerCut => 1,
            Self::Upgrade
            | Self::Restart
            | Self::Kill
            | Self::PowerCut
            | Self::Replacement
            | Self::FailedLink
            | Self::LowSpace
            | Self::ReplayedApply
            | Self::NewerVersion => 0,
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) on_leader: bool,
}

impl Fault {
    /// Creates a fault that doesn't choose its machine by role.
    pub(super) const fn without_role(kind: FaultKind) -> Self {
        Self {
            kind,
            on_leader: false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            FaultKind::Upgrade => "upgrade of",
            FaultKind::Restart => "graceful restart of",
            FaultKind::Kill => "kill -9 of",
            FaultKind::PowerCut => "power cut of",
            FaultKind::Replacement => "replacement of",
            FaultKind::FailedLink => "failed link between a follower and",
            FaultKind::SlowLink => "slow link on",
            FaultKind::SlowDisk => "slow disk on",
            FaultKind::Stalls => "disk stalls on",
            FaultKind::ReplayedApply => "replayed key apply on",
            FaultKind::SlowFirstNode => "slow first node, which is",
            FaultKind::LowSpace => return formatter.write_str("low disk space on all nodes"),
            FaultKind::NewerVersion => return formatter.write_str("newer signature version"),
            FaultKind::JointPowerCut => return formatter.write_str("joint power cut"),
        };
        let role = if self.on_leader {
            "the leader"
        } else {
            "a follower"
        };
        write!(formatter, "{kind} {role}")
    }
}

/// Deals faults in shuffled rounds, so that every kind hits both roles about equally often.
pub(super) struct Plan {
    faults: Vec<Fault>,
    remaining: Vec<Fault>,
    has_completed_round: bool,
}

impl Plan {
    /// Selects the faults whose names contain one of `only`, or all faults if it's empty. Returns
    /// `None` if nothing matches.
    pub(super) fn new(only: &[String]) -> Option<Self> {
        let faults: Vec<_> = FaultKind::PER_ROLE
            .into_iter()
            .flat_map(|kind| [true, false].map(|on_leader| Fault { kind, on_leader }))
            .chain(FaultKind::WITHOUT_ROLE.map(Fault::without_role))
            .filter(|fault| {
                only.is_empty() || only.iter().any(|part| fault.to_string().contains(part))
            })
            .collect();
        (!faults.is_empty()).then_some(Self {
            faults,
            remaining: Vec::new(),
            has_completed_round: false,
        })
    }

    pub(super) const fn has_completed_round(&self) -> bool {
        self.has_completed_round
    }

    pub(super) fn next(&mut self, leader: u64, random: &mut ChaCha8Rng) -> Fault {
        if self.remaining.is_empty() {
            self.remaining.clone_from(&self.faults);
            self.remaining.shuffle(random);
        }

        let is_possible =
            |fault: &Fault| !fault.kind.stops_node() || !fault.on_leader || leader != LONG_LIVED;
        let Some(index) = self.remaining.iter().position(is_possible) else {
            // Every remaining fault would stop the long-lived node, so make it step down.
            return Fault {
                kind: FaultKind::SlowDisk,
                on_leader: true,
            };
        };

        let fault = self.remaining.remove(index);
        self.has_completed_round |= self.remaining.is_empty();
        fault
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn a_round_contains_every_fault_but_never_stops_the_long_lived_node() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut plan = Plan::new(&[]).unwrap();

        let mut faults: BTreeSet<_> = (0..20)
            .map(|_| plan.next(LONG_LIVED, &mut random))
            .collect();
        assert!(
            faults
                .iter()
                .all(|fault| !fault.kind.stops_node() || !fault.on_leader)
        );
        assert!(!plan.has_completed_round());

        faults.extend((0..4).map(|_| plan.next(1, &mut random)));
        assert!(plan.has_completed_round());
        assert_eq!(faults.len(), 20);
    }
}
