//! Generates a run's steps from a seed.

#![expect(
    clippy::arithmetic_side_effects,
    reason = "these are differences of sets"
)]

use std::collections::BTreeSet;

use super::step::{MACHINES_MAX, Step, Steps, Verb};
use crate::sim::rng::{RngStream, SimRng};

const WEIGHTS: [(u64, Verb); 24] = [
    (4, Verb::Script),
    (4, Verb::Setup),
    (8, Verb::SetupBackup),
    (3, Verb::Recover),
    (7, Verb::Invite),
    (2, Verb::Replace),
    (3, Verb::Backup),
    (3, Verb::Forget),
    (2, Verb::Apply),
    (2, Verb::Edit),
    (2, Verb::Disable),
    (2, Verb::Enable),
    (8, Verb::Replay),
    (6, Verb::Advice),
    (6, Verb::Reinstall),
    (8, Verb::Restore),
    (1, Verb::LoseConfig),
    (20, Verb::Upgrade),
    (9, Verb::Off),
    (9, Verb::On),
    (2, Verb::Unplug),
    (2, Verb::Firewall),
    (4, Verb::Connect),
    (5, Verb::Wait),
];

type Machines = BTreeSet<u8>;

/// The steps so far, and a rough model of the machines that helps to pick steps with an effect.
struct Plan {
    rng: SimRng,
    steps: Vec<Step>,
    has_threshold_key: bool,
    all: Machines,
    /// The machines on which a node has been set up.
    used: Machines,
    on: Machines,
    disconnected: Machines,
    earlier: Machines,
}

/// Returns a seed's steps. Without an earlier release, the `earlier` and `upgrade` steps are
/// omitted and the rest stay the same.
pub(super) fn of_seed(seed: u64, has_earlier: bool) -> Steps {
    let mut rng = SimRng::new(seed, RngStream::Plan, 0);
    let has_threshold_key = rng.chance(200);
    let begins_earlier = rng.chance(250);

    // Recovering a threshold key takes three machines.
    let counts = if has_threshold_key {
        [4, 5, MACHINES_MAX]
    } else {
        [3, 4, 5]
    };
    let all: Machines = (1..=rng.choose(&counts).copied().unwrap_or(3)).collect();
    let mut plan = Plan {
        rng,
        steps: Vec::new(),
        has_threshold_key,
        used: Machines::new(),
        on: all.clone(),
        all,
        disconnected: Machines::new(),
        earlier: Machines::new(),
    };

    if begins_earlier {
        plan.add(Verb::Earlier, vec![1, 2, 3]);
    }
    let begins_alone = !has_threshold_key && plan.rng.chance(500);
    plan.add(
        Verb::Script,
        if begins_alone { vec![1] } else { vec![1, 2, 3] },
    );
    plan.add(Verb::Wait, vec![1]);
    if begins_alone {
        plan.add(Verb::Invite, vec![1, 2, 3]);
    }

    let length = plan.rng.between(8, 20);
    while plan.last_label() < length {
        plan.draw();
    }

    // Last, so that the steps before it are the same with or without it.
    let ends_with_outage = plan.rng.chance(500);
    if ends_with_outage {
        plan.bridge_outage();
    }

    // A separate random stream and label 0 keep the seed's other steps independent of this one.
    let wants_devices = SimRng::new(seed, RngStream::Plan, 1).chance(300);
    if wants_devices && !has_threshold_key && !begins_earlier {
        plan.steps.insert(
            0,
            Step {
                label: 0,
                verb: Verb::Devices,
                machines: vec![3],
                at: 0,
            },
        );
    }

    let is_possible =
        |step: &Step| has_earlier || !matches!(step.verb, Verb::Earlier | Verb::Upgrade);
    Steps(plan.steps.into_iter().filter(is_possible).collect())
}

impl Plan {
    fn last_label(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.label)
    }

    /// Draws one of the counts, and then that many machines.
    fn pick_machines(&mut self, among: &Machines, counts: &[usize]) -> Vec<u8> {
        let count = self.rng.choose(counts).copied().unwrap_or(1);
        let mut machines: Vec<u8> = among.iter().copied().collect();
        machines.sort_by_cached_key(|_| self.rng.between(0, u64::MAX));
        machines.truncate(count);
        machines
    }

    fn draw(&mut self) {
        let verb = self
            .rng
            .choose_weighted(&WEIGHTS)
            .copied()
            .unwrap_or(Verb::Wait);
        let is_new_cluster = matches!(verb, Verb::Script | Verb::SetupBackup);

        // Operators usually create a new cluster because of an outage.
        let follows_outage = is_new_cluster && self.rng.chance(500);
        if follows_outage {
            let gone = self.pick_machines(&(&self.used & &self.on), &[2, 3, 3]);
            self.add(Verb::Off, gone);
        }

        let (among, counts) = self.candidates(verb);
        let mut machines = self.pick_machines(&among, counts);
        let Some(&first) = machines.first() else {
            return;
        };

        // A replay is most dangerous once the playbook manages a key that has been stopped.
        if verb == Verb::Replay && self.rng.chance(500) {
            self.add(Verb::Apply, vec![first]);
            self.add(Verb::Disable, vec![first]);
        }

        let joiner_counts: &[usize] = match (verb, self.has_threshold_key) {
            (Verb::Script | Verb::SetupBackup, true) => &[2],
            (Verb::Script, false) => &[0, 2],
            (Verb::Invite, _) => &[1, 1, 2],
            (Verb::Replace, _) => &[1],
            _ => &[0],
        };
        let mut others = &self.all - &Machines::from([first]);
        let unused = &others - &self.used;
        if is_new_cluster && unused.len() >= 2 {
            others = unused;
        }
        machines.extend(self.pick_machines(&others, joiner_counts));

        self.add(verb, machines);
    }

    /// Adds an outage that the operator bridges with their old signer, and a recovery on the same
    /// machine.
    fn bridge_outage(&mut self) {
        let machines = self.pick_machines(
            &self.all.clone(),
            if self.has_threshold_key { &[3] } else { &[1] },
        );
        let Some(&bridge) = machines.first() else {
            return;
        };

        self.add(
            Verb::Off,
            self.on
                .iter()
                .copied()
                .filter(|machine| *machine != bridge)
                .collect(),
        );
        let has_survivor =
            !self.has_threshold_key && self.used.contains(&bridge) && self.rng.chance(500);
        if !has_survivor {
            self.add(Verb::Reinstall, vec![bridge]);
        }

        self.add(Verb::OldSigner, vec![bridge]);
        self.add(
            if has_survivor {
                Verb::Setup
            } else {
                Verb::SetupBackup
            },
            machines,
        );
    }

    /// Returns the machines that a verb makes sense for, and the choices for how many to pick.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most verbs are commands")]
    fn candidates(&self, verb: Verb) -> (Machines, &'static [usize]) {
        let running = &self.used & &self.on;
        let free = &self.on - &self.used;

        match verb {
            Verb::Off => (running, &[1, 2, 2, 3]),
            Verb::On => (&self.all - &self.on, &[1, 6, 6]),
            Verb::Connect => (self.disconnected.clone(), &[6]),
            Verb::Upgrade => (&self.earlier & &self.on, &[1, 3, 3]),
            Verb::Restore => (self.used.clone(), &[1, 1, 1, 2, 3]),
            Verb::Reinstall => (self.used.clone(), &[1, 1, 2]),
            Verb::Script | Verb::SetupBackup if !free.is_empty() => (free, &[1]),
            Verb::SetupBackup => (self.all.clone(), &[1]),
            Verb::Script | Verb::Setup => (self.on.clone(), &[1]),
            Verb::Wait => (Machines::from([1]), &[1]),
            _ => (running, &[1]),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "most verbs are commands")]
    fn add(&mut self, verb: Verb, machines: Vec<u8>) {
        if machines.is_empty() {
            return;
        }

        let chosen: Machines = machines.iter().copied().collect();
        match verb {
            Verb::Off => self.on = &self.on - &chosen,
            Verb::Connect => self.disconnected.clear(),
            Verb::Wait => {}
            _ => self.on.extend(&chosen),
        }
        match verb {
            Verb::Unplug | Verb::Firewall => self.disconnected.extend(chosen),
            Verb::Reinstall => self.used = &self.used - &chosen,
            Verb::Script | Verb::Setup | Verb::SetupBackup | Verb::Invite => {
                self.used.extend(chosen)
            }
            Verb::Earlier => self.earlier = chosen,
            Verb::Upgrade => self.earlier = &self.earlier - &chosen,
            _ => {}
        }

        let last = self.last_label();
        let refers_to_past = matches!(verb, Verb::Restore | Verb::SetupBackup | Verb::Recover);
        let at = if refers_to_past {
            self.rng.between(1, last)
        } else {
            0
        };
        let is_split = self.has_threshold_key && verb == Verb::Script;
        self.steps.push(Step {
            label: last.saturating_add(1),
            verb: if is_split { Verb::Split } else { verb },
            machines,
            at,
        });
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn first_hundred_seeds_cover_every_verb_and_are_reproducible() {
        let plans: Vec<_> = (1..=100).map(|seed| of_seed(seed, true)).collect();

        for verb in Verb::value_variants() {
            assert!(plans.iter().any(|steps| steps.has(*verb)), "{verb:?}");
        }
        for (seed, steps) in (1..).zip(plans) {
            assert_eq!(steps.to_string().parse(), Ok(of_seed(seed, true)));
            assert!(!of_seed(seed, false).has(Verb::Earlier));
        }
    }
}
