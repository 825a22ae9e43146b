//! A cluster with one key, a chain, a second signer, and an operator who repeats commands.

use std::collections::BTreeSet;
use std::slice;

use rules::change::recovery::RecoveredKey;
use rules::change::{self, ChainView, Evidence, Head, Intent, Sighting, Stop, StopRecord, plan};
use rules::command::{
    Action, Advance, ApplyOutcome, Edit, Enrollment, ImportedWatermark, OperatorCommand, Proposal,
};
use rules::state::{Chains, EnrolledKey, Policy, State};
use tezos::Kind;

use super::Removed;
use super::steps::{Command, Event, Step};
use crate::requests::{
    CHAIN, OTHER_CHAIN, block, enrollment_with, hash, import, level, level_round, listed, message,
};

/// The level at which the chain starts, and the first level in the keys file.
pub(super) const START: u32 = 1000;

/// A level with one digit too many.
const MISTYPED: u32 = 10_000;

#[derive(Clone)]
pub(super) struct World {
    state: State,
    pub(super) record: StopRecord,
    pub(super) head: u32,
    pub(super) has_octez_node: bool,
    pub(super) is_claimed: bool,
    /// The other signer's last level.
    pub(super) other_signed: u32,
    /// The last level at which the chain monitor caught that signer.
    pub(super) detected: Option<u32>,
    /// Who has really stopped the key, and at which head.
    pub(super) stop: Option<(Stop, u32)>,
    /// The commands that have been tried with a level that was current at the time.
    earlier: BTreeSet<Command>,
    /// The disabled key in the backup from which this cluster was recovered.
    recovered: Option<RecoveredKey>,
    pub(super) trace: Vec<Step>,
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            state: State::default(),
            record: StopRecord::default(),
            head: START,
            has_octez_node: true,
            is_claimed: false,
            other_signed: 0,
            detected: None,
            stop: None,
            earlier: BTreeSet::new(),
            recovered: None,
            trace: Vec::new(),
        }
    }

    pub(super) fn key(&self) -> Option<&EnrolledKey> {
        self.state.keys.values().next()
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.key().is_some_and(|key| !key.is_stopped())
    }

    /// Returns the other signer's last level, if a command can see it on the chain.
    pub(super) fn visible_attestation(&self) -> Option<u32> {
        (self.has_octez_node && self.head <= self.other_signed + 10).then_some(self.other_signed)
    }

    /// Also returns an older level, if it is among the first ten that the keys file would open.
    pub(super) fn known_attestation(&self) -> Option<u32> {
        let is_searched = self.has_octez_node && (START..START + 10).contains(&self.other_signed);
        self.visible_attestation()
            .or_else(|| is_searched.then_some(self.other_signed))
    }

    /// Asks the state machine whether it would grant a new attestation for round 0 of a level.
    pub(super) fn can_attest(&self, at: u32) -> bool {
        self.key().is_some_and(|key| key.enabled) && attest(&mut self.state.clone(), at, 2)
    }

    /// Identifies the world, apart from the way in which it was reached.
    pub(super) fn fingerprint(&self) -> (Vec<u8>, String) {
        let key = self
            .key()
            .map(|key| (key.enabled, key.generation, &key.policy, &key.watermarks));
        let chain = (
            self.head,
            self.has_octez_node,
            self.is_claimed,
            self.other_signed,
            self.detected,
            self.recovered.as_ref().map(|key| &key.enrollment),
        );
        let encoded =
            bincode::serde::encode_to_vec((key, &self.record, chain), bincode::config::standard());
        (
            encoded.unwrap(),
            format!("{:?} {:?}", self.stop, self.earlier),
        )
    }

    pub(super) fn possible_steps(&self) -> Vec<Step> {
        let events = [
            Event::Sign,
            Event::OtherSigns,
            Event::Detect,
            Event::Wait(2),
            Event::Wait(40),
            Event::ToggleOctezNode,
            Event::ToggleClaim,
            Event::LoseRecord,
            Event::Recover(1),
            Event::Recover(2),
            Event::Recover(3),
        ];

        let mut commands = self.earlier.clone();
        commands.extend(self.current_commands());
        commands.extend([
            Command::Migrate(MISTYPED),
            Command::ImportBakerFile,
            Command::RepeatRecovery,
            Command::EnrollOnPurpose,
            Command::SetChain(START),
            Command::SetChain(MISTYPED),
            Command::RemoveChain,
            Command::RemoveKinds,
            Command::AddKindsUnchecked,
            Command::Apply { enabled: true },
            Command::Apply { enabled: false },
            Command::Enable,
            Command::Disable,
            Command::Raise(MISTYPED),
        ]);

        let commands = commands.into_iter().map(Step::Command);
        events
            .map(Step::Event)
            .into_iter()
            .chain(commands)
            .collect()
    }

    /// Returns the commands whose levels are right for now, but will become outdated.
    const fn current_commands(&self) -> [Command; 4] {
        [
            Command::Migrate(self.other_signed),
            Command::Enroll(self.head + 1),
            Command::SetChain(self.head + 1),
            Command::Raise(self.head),
        ]
    }

    /// Returns the world after a step, and `false` if the step is a command that was refused.
    pub(super) fn after(&self, step: Step, removed: Removed) -> (Self, bool) {
        let mut world = self.clone();
        world.trace.push(step);

        let is_accepted = match step {
            Step::Event(event) => {
                world.happen(event);
                true
            }
            Step::Command(command) => world.run(command, removed),
        };
        (world, is_accepted)
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Sign => {
                if attest(&mut self.state, self.head + 1, 1) {
                    self.head += 2;
                }
            }
            Event::OtherSigns => {
                self.other_signed = self.head + 1;
                self.head += 2;
            }
            Event::Detect => self.detect(),
            Event::Wait(levels) => self.head += levels,
            Event::ToggleOctezNode => self.has_octez_node = !self.has_octez_node,
            Event::ToggleClaim => self.is_claimed = !self.is_claimed,
            Event::LoseRecord => self.lose_record(),
            Event::Recover(command_count) => self.recover(command_count),
        }
    }

    fn lose_record(&mut self) {
        self.record = StopRecord::default();
        if let Some((stop, _)) = &mut self.stop {
            *stop = Stop::Unknown;
        }
    }

    fn recover(&mut self, command_count: usize) {
        let Some(key) = self.key().cloned() else {
            return;
        };
        // The preflight check refuses to enable a key beside another signer.
        let enabled = self.is_enabled();
        if enabled && self.visible_attestation().is_some() {
            return;
        }

        let recovered = recovered_key(&key, self.head);
        self.state = State::default();
        self.lose_record();
        let intent = Intent {
            has_passed_preflight: enabled,
            allows_far_ahead: enabled,
            is_recovery: true,
            ..Intent::default()
        };
        let commands = recovered.commands(None);
        assert!(
            self.passes_review(&commands, intent, |_| false),
            "{:?}",
            self.trace
        );

        if command_count < commands.len() {
            self.stop = Some((Stop::Unknown, self.head));
        }
        for command in commands.into_iter().take(command_count) {
            self.commit_and_record(&command, intent);
        }
        self.recovered = (!enabled && !key.is_placeholder()).then_some(recovered);
    }

    pub(super) fn can_finish_recovery(&self) -> bool {
        self.recovered.is_some() && self.key().is_some_and(EnrolledKey::is_placeholder)
    }

    fn detect(&mut self) {
        let sighting = Sighting {
            position: level_round(self.other_signed, 0),
            kind: Kind::Attestation,
        };
        let Some(key) = self.key().filter(|key| !key.is_stopped()) else {
            return;
        };
        let is_watched = key.policy.chains.first_level(CHAIN).is_some();
        if !is_watched || key.watermark(CHAIN, sighting.kind) >= Some(sighting.position) {
            return;
        }

        let generation = key.generation;
        self.record
            .note_other_signer(generation + 1, CHAIN, sighting);
        self.commit(OperatorCommand::Disable {
            key: hash(),
            generation,
        });
        self.commit(self.plan(Command::Raise(self.other_signed)).remove(0));
        self.detected = Some(self.other_signed);
        self.stop = Some((Stop::OtherSigner, self.head));
    }

    /// Reviews the whole plan as the CLI does, and then each of its commands as the node does.
    fn run(&mut self, command: Command, removed: Removed) -> bool {
        if self.current_commands().contains(&command) {
            self.earlier.insert(command);
        }

        let intent = command.intent();
        let plan = self.plan(command);
        if !self.passes_review(&plan, intent, removed) {
            return false;
        }

        let was_enabled = self.is_enabled();
        for planned in plan {
            let node_agrees = self.passes_review(slice::from_ref(&planned), intent, removed);
            assert!(node_agrees, "refused partway through: {:?}", self.trace);
            self.commit_and_record(&planned, intent);
        }

        if self.is_enabled() {
            self.stop = None;
        } else if matches!(self.stop, Some((Stop::OtherSigner | Stop::Unknown, _))) {
            // Only enabling the key ends what may be the monitor's stop.
        } else if command == Command::Disable {
            self.stop = Some((Stop::Operator, self.head));
        } else if was_enabled {
            self.stop = Some((Stop::KeysFile, self.head));
        }
        true
    }

    fn passes_review(
        &self,
        commands: &[OperatorCommand],
        intent: Intent,
        removed: Removed,
    ) -> bool {
        let Ok(effects) = change::rehearse(&self.state, commands) else {
            return false;
        };
        if !commands.iter().any(OperatorCommand::needs_review) {
            return true;
        }

        effects.iter().all(|effect| {
            let mut evidence = self.evidence();
            evidence
                .chains
                .retain(|chain, _| effect.opens_anything() || effect.depends_on(*chain));
            change::review(effect, intent, &evidence)
                .iter()
                .all(removed)
        })
    }

    fn evidence(&self) -> Evidence {
        let key = hash();
        let mut view = ChainView::default();
        if self.has_octez_node {
            view.head = Head::Current(level(self.head));
            view.has_recent_blocks = true;
            view.handed_over.insert(key, level(self.other_signed));
        }
        if let Some(attested) = self.known_attestation() {
            view.attested.insert(key, level_round(attested, 0));
        }

        Evidence {
            chains: [(CHAIN, view)].into(),
            monitored_chain: Some(CHAIN),
            stops: [(key, self.record.clone())].into(),
            claimed_elsewhere: self.is_claimed.then_some(key).into_iter().collect(),
        }
    }

    fn plan(&self, command: Command) -> Vec<OperatorCommand> {
        let key = hash();
        let generation = self.key().map_or(0, |key| key.generation);
        let enroll = |first_level, imports| {
            let enrollment = enrollment_from(first_level);
            OperatorCommand::Enroll(Box::new(Enrollment {
                generation,
                imports,
                ..enrollment
            }))
        };
        let edit = |chains: Option<Chains>, kinds: Option<&[Kind]>| {
            let kinds = kinds.map(|kinds| kinds.iter().copied().collect());
            let edit = Box::new(Edit {
                chains,
                kinds,
                ..Edit::default()
            });
            OperatorCommand::Edit {
                key,
                generation,
                edit,
            }
        };

        let single = match command {
            Command::Apply { enabled } => {
                return self.converge(enrollment_from(START).policy, enabled);
            }
            Command::Enable => match self.key() {
                Some(current) if !current.enabled => {
                    return self.converge(current.policy.clone(), true);
                }
                _ => OperatorCommand::Enable { key, generation },
            },
            Command::Migrate(last) => enroll(last, vec![import(last, Some(0))]),
            Command::ImportBakerFile => return self.plan(Command::Migrate(self.head)),
            Command::RepeatRecovery => {
                let recovered = self.recovered.iter();
                return recovered.flat_map(|key| key.commands(self.key())).collect();
            }
            Command::Enroll(first_level) => enroll(first_level, Vec::new()),
            Command::EnrollOnPurpose => enroll(START, Vec::new()),
            Command::SetChain(first_level) => edit(Some(listed(&[(CHAIN, first_level)])), None),
            Command::RemoveChain => edit(Some(listed(&[(OTHER_CHAIN, 1)])), None),
            Command::RemoveKinds => edit(None, Some(&[Kind::Block])),
            Command::AddKindsUnchecked => edit(None, Some(Kind::ALL)),
            Command::Disable => OperatorCommand::Disable { key, generation },
            Command::Raise(to) => OperatorCommand::RaiseWatermark {
                key,
                generation,
                chain: CHAIN,
                kind: None,
                level: level(to),
            },
        };
        vec![single]
    }

    fn converge(&self, mut policy: Policy, enabled: bool) -> Vec<OperatorCommand> {
        policy.chains = plan::safe_first_levels(
            hash(),
            self.key(),
            &policy.chains,
            enabled,
            &self.evidence(),
        );
        match self.key() {
            Some(current) => plan::commands(current, &policy, enabled),
            None if enabled => {
                let enrollment = enrollment_with(|default| *default = policy);
                vec![OperatorCommand::Enroll(Box::new(enrollment))]
            }
            None => Vec::new(),
        }
    }

    fn commit_and_record(&mut self, command: &OperatorCommand, intent: Intent) {
        let before = self.key().cloned();
        self.commit(command.clone());
        if let Some(before) = before {
            self.record
                .note_command(&before, command, intent.is_from_keys_file);
        }
    }

    fn commit(&mut self, command: OperatorCommand) {
        let action = Action::Command(command);
        let outcome = rules::apply(&mut self.state, &Proposal { at_s: 0, action });
        std::assert_matches!(outcome, ApplyOutcome::Applied { .. });
    }
}

/// Carries a key over without closing the head, so that only its own watermarks protect the past.
fn recovered_key(key: &EnrolledKey, head: u32) -> RecoveredKey {
    let mut enrollment = enrollment_with(|policy| *policy = key.policy.clone());
    enrollment.policy.chains = key
        .policy
        .chains
        .no_lower_than(&listed(&[(CHAIN, head + 1)]));

    let watermarks = key.known_chains().into_iter().filter_map(|chain| {
        let highest = key.highest_watermark(chain)?.level.get();
        Some(ImportedWatermark {
            chain,
            ..import(highest, None)
        })
    });
    let (imports, former_chains) =
        watermarks.partition(|watermark| key.policy.chains.first_level(watermark.chain).is_some());
    RecoveredKey {
        enrollment: Enrollment {
            imports,
            ..enrollment
        },
        former_chains,
        enabled: !key.is_stopped(),
    }
}

fn enrollment_from(first_level: u32) -> Enrollment {
    enrollment_with(|policy| policy.chains = listed(&[(CHAIN, first_level)]))
}

fn attest(state: &mut State, at: u32, payload: u8) -> bool {
    let action = Action::Advance(Advance {
        kind: Kind::Attestation,
        ..block(level_round(at, 0), message(payload))
    });
    let outcome = rules::apply(state, &Proposal { at_s: 0, action });
    matches!(outcome, ApplyOutcome::Granted { .. })
}
