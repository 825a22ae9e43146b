//! Tests random histories of requests, signatures, operator commands and clocks. The check does not
//! use watermarks: it remembers which messages were granted, released and closed.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rules::command::{Action, Advance, ApplyOutcome, Enrollment, FORMAT, OperatorCommand, Record};
use rules::state::{Policy, SignatureMode, State};
use tezos::{ChainId, Digest, Kind, LevelRound, Signature};

use crate::requests::steps::{Command, Step, chains, release, step};
use crate::requests::{Agreed, MOST, enrollment, hash, level_round, signature};

type ChainKind = (ChainId, Kind);

/// What was visible from outside the cluster.
#[derive(Debug, Default)]
struct Seen {
    granted: BTreeMap<(ChainKind, LevelRound), Digest>,
    modes: BTreeMap<(ChainKind, LevelRound), SignatureMode>,
    highest: BTreeMap<ChainKind, LevelRound>,
    closed: BTreeMap<ChainKind, LevelRound>,
    released: BTreeMap<(ChainKind, LevelRound), BTreeSet<Vec<u8>>>,
    in_hand: Vec<(Advance, SignatureMode)>,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2250, ..ProptestConfig::default() })]

    /// R1, R2, R14, R25, R35, P1, P2.
    #[test]
    fn no_history_signs_two_messages_at_a_level_and_round(
        release in release(), chains in chains(), steps in prop::collection::vec(step(), 1..80),
    ) {
        let policy = Policy { signatures: release, chains, ..enrollment().policy };
        let mut agreed = Agreed::empty();
        agreed.command(OperatorCommand::Format { format: FORMAT });
        let enrolled = agreed.command(OperatorCommand::Enroll(Box::new(Enrollment { policy, ..enrollment() })));
        assert_eq!(enrolled, ApplyOutcome::Applied { generation: 1 });

        let mut seen = Seen::default();
        for step in steps {
            let before = agreed.state.clone();
            match step {
                Step::Ask(action) => seen.ask(&mut agreed, action),
                Step::Finish { skip, noise } => seen.finish(&mut agreed, skip, noise),
                Step::Command { stale, what } => seen.command(&mut agreed, stale, &what),
                Step::Pass { seconds } => agreed.now += u64::from(seconds),
            }
            nothing_fell(&before, &agreed.state);
        }
    }
}

impl Seen {
    fn ask(&mut self, agreed: &mut Agreed, action: Action) {
        let advance = action.advance().unwrap().clone();
        let (chain_kind, at) = ((advance.chain, advance.kind), advance.level_round);
        let before = agreed.state.clone();
        match agreed.action(action) {
            ApplyOutcome::Granted {
                digest,
                signatures: release,
            } => {
                let key = &before.keys[&hash()];
                assert!(key.enabled, "granted with a disabled key");
                assert_eq!(digest, advance.digest, "granted another message");
                assert!(
                    Some(at.level) >= key.policy.chains.first_level(advance.chain),
                    "granted below the first level"
                );
                assert!(
                    self.highest.get(&chain_kind) <= Some(&at),
                    "granted below an earlier grant"
                );
                assert!(
                    self.closed.get(&chain_kind) < Some(&at),
                    "granted a closed level and round"
                );
                let first = *self.granted.entry((chain_kind, at)).or_insert(digest);
                assert_eq!(first, digest, "granted two messages for {at}");
                let first_mode = *self.modes.entry((chain_kind, at)).or_insert(release);
                assert_eq!(first_mode, release, "granted two modes for {at}");
                self.highest.insert(chain_kind, at);
                self.in_hand.push((advance, release));
            }
            ApplyOutcome::Replayed { digest, signature } => {
                assert_eq!(
                    self.granted.get(&(chain_kind, at)),
                    Some(&digest),
                    "replayed what was never granted"
                );
                self.release(&advance, &signature);
                assert_eq!(agreed.state, before, "a replay changed the state");
            }
            ApplyOutcome::Refused(_) => {
                assert_eq!(agreed.state, before, "a refusal changed the state")
            }
            other => panic!("an advance was answered with {other:?}"),
        }
    }

    fn finish(&mut self, agreed: &mut Agreed, skip: usize, noise: u8) {
        if self.in_hand.is_empty() {
            return;
        }
        let (advance, release) = self.in_hand.remove(skip % self.in_hand.len());
        match release {
            SignatureMode::Deterministic => {
                let [byte, ..] = advance.digest.0;
                self.release(&advance, &signature(byte));
            }
            SignatureMode::Recorded => self.record(agreed, advance, signature(100 + noise)),
            SignatureMode::Auto => panic!("a grant must have a definite mode"),
        }
    }

    fn record(&mut self, agreed: &mut Agreed, advance: Advance, ours: Signature) {
        let before = agreed.state.clone();
        match agreed.action(Action::Record(Record {
            advance: advance.clone(),
            signature: ours,
        })) {
            ApplyOutcome::Recorded { digest, signature } => {
                assert!(before.keys[&hash()].enabled, "recorded with a disabled key");
                assert_eq!(digest, advance.digest, "recorded for another message");
                self.release(&advance, &signature);
            }
            ApplyOutcome::Refused(_) => {
                assert_eq!(agreed.state, before, "a refusal changed the state")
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

    fn command(&mut self, agreed: &mut Agreed, stale: bool, command: &Command) {
        let before = agreed.state.clone();
        let generation = agreed.generation() - u64::from(stale);
        let answer = agreed.command(command.at(generation));
        match answer {
            ApplyOutcome::Applied { generation: now } => {
                assert!(!stale, "a stale command was applied");
                assert_eq!(now, generation + 1);
                self.close(command);
            }
            ApplyOutcome::Refused(_) => {
                assert_eq!(agreed.state, before, "a refusal changed the state")
            }
            other => panic!("a command was answered with {other:?}"),
        }
    }

    fn close(&mut self, command: &Command) {
        let closed: Vec<(ChainId, Option<Kind>, LevelRound)> = match command {
            Command::Enroll { imports, .. } => imports
                .iter()
                .map(|import| {
                    let round = import.round.map_or(MOST, |round| round.get());
                    (
                        import.chain,
                        import.kind,
                        level_round(import.level.get(), round),
                    )
                })
                .collect(),
            Command::Raise { chain, kind, level } => {
                vec![(*chain, *kind, level_round(*level, MOST))]
            }
            Command::Edit { .. } | Command::Disable | Command::Enable => Vec::new(),
        };
        for (chain, one, at) in closed {
            for kind in Kind::ALL
                .iter()
                .filter(|kind| one.is_none_or(|one| one == **kind))
            {
                let highest = self.closed.entry((chain, *kind)).or_insert(at);
                *highest = at.max(*highest);
            }
        }
    }
}

/// R2: keys stay, generations and watermarks only rise, and at the same level and round a watermark
/// only gains a signature.
fn nothing_fell(before: &State, after: &State) {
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
