//! Checks the safety properties over random histories of requests, signatures, operator commands
//! and clock changes.
//!
//! To stay independent of the implementation, the observer remembers everything that was granted,
//! released and closed instead of relying on the cluster's watermarks.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rules::command::{Action, Advance, ApplyOutcome, Enrollment, FORMAT, OperatorCommand, Record};
use rules::state::{Policy, SignatureMode, State};
use tezos::{ChainId, Digest, Kind, LevelRound, Signature};

use crate::requests::steps::{Command, Step, chains, signature_mode, step};
use crate::requests::{Cluster, I32_MAX, enrollment, hash, level_round, signature};

type ChainKind = (ChainId, Kind);

/// Tracks the outcomes that are visible from outside the cluster.
#[derive(Debug, Default)]
struct Observer {
    granted: BTreeMap<(ChainKind, LevelRound), Digest>,
    modes: BTreeMap<(ChainKind, LevelRound), SignatureMode>,
    highest: BTreeMap<ChainKind, LevelRound>,
    closed: BTreeMap<ChainKind, LevelRound>,
    released: BTreeMap<(ChainKind, LevelRound), BTreeSet<Vec<u8>>>,
    pending_grants: Vec<(Advance, SignatureMode)>,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2250, ..ProptestConfig::default() })]

    /// R1, R2, R14, R25, R35, P1, P2.
    #[test]
    fn no_history_signs_two_messages_at_a_level_and_round_r1(
        mode in signature_mode(), chains in chains(), steps in prop::collection::vec(step(), 1..80),
    ) {
        let policy = Policy { signatures: mode, chains, ..enrollment().policy };
        let mut cluster = Cluster::empty();
        cluster.command(OperatorCommand::Format { format: FORMAT });
        let enrollment = Box::new(Enrollment { policy, ..enrollment() });
        let enrolled = cluster.command(OperatorCommand::Enroll(enrollment));
        assert_eq!(enrolled, ApplyOutcome::Applied { generation: 1 });

        let mut observer = Observer::default();
        for step in steps {
            let before = cluster.state.clone();
            match step {
                Step::Ask(action) => observer.request(&mut cluster, action),
                Step::Finish { skip, noise } => observer.finish(&mut cluster, skip, noise),
                Step::Command { stale, what } => observer.command(&mut cluster, stale, &what),
                Step::Pass { seconds } => cluster.now += u64::from(seconds),
            }
            assert_monotonic(&before, &cluster.state);
        }
    }
}

impl Observer {
    fn request(&mut self, cluster: &mut Cluster, action: Action) {
        let advance = action.advance().unwrap().clone();
        let chain_kind = (advance.chain, advance.kind);
        let position = advance.level_round;
        let before = cluster.state.clone();

        match cluster.apply(action) {
            ApplyOutcome::Granted {
                digest,
                signatures: mode,
            } => {
                let key = &before.keys[&hash()];
                assert!(key.enabled, "granted with a disabled key");
                assert_eq!(digest, advance.digest, "granted another message");
                assert!(
                    Some(position.level) >= key.policy.chains.first_level(advance.chain),
                    "granted below the first level"
                );
                assert!(
                    self.highest.get(&chain_kind) <= Some(&position),
                    "granted below an earlier grant"
                );
                assert!(
                    self.closed.get(&chain_kind) < Some(&position),
                    "granted a closed level and round"
                );

                let first = *self.granted.entry((chain_kind, position)).or_insert(digest);
                assert_eq!(first, digest, "granted two messages for {position}");
                let first_mode = *self.modes.entry((chain_kind, position)).or_insert(mode);
                assert_eq!(first_mode, mode, "granted two modes for {position}");

                self.highest.insert(chain_kind, position);
                self.pending_grants.push((advance, mode));
            }
            ApplyOutcome::Replayed { digest, signature } => {
                assert_eq!(
                    self.granted.get(&(chain_kind, position)),
                    Some(&digest),
                    "replayed what was never granted"
                );
                self.release(&advance, &signature);
                assert_eq!(cluster.state, before, "a replay changed the state");
            }
            ApplyOutcome::Refused(_) => {
                assert_eq!(cluster.state, before, "a refusal changed the state")
            }
            other => panic!("an advance was answered with {other:?}"),
        }
    }

    fn finish(&mut self, cluster: &mut Cluster, skip: usize, noise: u8) {
        if self.pending_grants.is_empty() {
            return;
        }

        let (advance, mode) = self.pending_grants.remove(skip % self.pending_grants.len());
        match mode {
            SignatureMode::Deterministic => {
                let [byte, ..] = advance.digest.0;
                self.release(&advance, &signature(byte));
            }
            SignatureMode::Recorded => self.record(cluster, advance, signature(100 + noise)),
            SignatureMode::Auto => panic!("a grant must have a definite mode"),
        }
    }

    fn record(&mut self, cluster: &mut Cluster, advance: Advance, ours: Signature) {
        let before = cluster.state.clone();
        match cluster.apply(Action::Record(Record {
            advance: advance.clone(),
            signature: ours,
        })) {
            ApplyOutcome::Recorded { digest, signature } => {
                assert!(before.keys[&hash()].enabled, "recorded with a disabled key");
                assert_eq!(digest, advance.digest, "recorded for another message");
                self.release(&advance, &signature);
            }
            ApplyOutcome::Refused(_) => {
                assert_eq!(cluster.state, before, "a refusal changed the state")
            }
            other => panic!("a record was answered with {other:?}"),
        }
    }

    fn release(&mut self, advance: &Advance, signature: &Signature) {
        let chain_kind = (advance.chain, advance.kind);
        let released = self
            .released
            .entry((chain_kind, advance.level_round))
            .or_default();
        released.insert(signature.as_raw().to_vec());
        assert_eq!(
            released.len(),
            1,
            "two signatures released for {}",
            advance.level_round
        );
    }

    fn command(&mut self, cluster: &mut Cluster, stale: bool, command: &Command) {
        let before = cluster.state.clone();
        let generation = cluster.generation() - u64::from(stale);
        let outcome = cluster.command(command.at(generation));

        match outcome {
            ApplyOutcome::Applied { generation: now } => {
                assert!(!stale, "a stale command was applied");
                assert_eq!(now, generation + 1);
                self.close(command);
            }
            ApplyOutcome::Refused(_) => {
                assert_eq!(cluster.state, before, "a refusal changed the state")
            }
            other => panic!("a command was answered with {other:?}"),
        }
    }

    /// Notes the levels that a successful command has closed.
    fn close(&mut self, command: &Command) {
        match command {
            Command::Enroll { imports, .. } => {
                for import in imports {
                    let round = import.round.map_or(I32_MAX, |round| round.get());
                    let position = level_round(import.level.get(), round);
                    self.close_up_to(import.chain, import.kind, position);
                }
            }
            Command::Raise { chain, kind, level } => {
                self.close_up_to(*chain, *kind, level_round(*level, I32_MAX));
            }
            Command::Edit { .. } | Command::Disable | Command::Enable => {}
        }
    }

    fn close_up_to(&mut self, chain: ChainId, selection: Option<Kind>, position: LevelRound) {
        for &kind in Kind::ALL {
            if selection.is_none_or(|selected| selected == kind) {
                let highest = self.closed.entry((chain, kind)).or_insert(position);
                *highest = position.max(*highest);
            }
        }
    }
}

/// Asserts that no key has disappeared, and no generation or watermark has decreased (R2).
fn assert_monotonic(before: &State, after: &State) {
    for (hash, old) in &before.keys {
        let new = &after.keys[hash];
        assert!(new.generation >= old.generation);
        for (chain_kind, watermark) in &old.watermarks {
            assert!(
                new.watermarks[chain_kind].level_round >= watermark.level_round,
                "the watermark of {chain_kind:?} fell"
            );
        }
    }
}
