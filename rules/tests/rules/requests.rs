//! Builds requests, commands and expected outcomes. The tests in `raft-store/tests/rule` include
//! this module too.

// Another test includes this file by its path, which would change where its modules are found.
#[path = "requests/bakers.rs"]
pub(crate) mod bakers;
#[path = "requests/lost_clusters.rs"]
pub(crate) mod lost_clusters;
#[path = "requests/steps.rs"]
pub(crate) mod steps;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use rules::command::{
    Action, Advance, ApplyOutcome, Edit, Enrollment, ImportedWatermark, OperatorCommand,
    PermitRequest, PermitSubject, Proposal, Record, Refusal,
};
use rules::state::{Chains, HighWatermark, KeyRole, Policy, SignatureMode, State, WatermarkState};
use tezos::{
    ChainId, Curve, Digest, Kind, Level, LevelRound, PublicKey, PublicKeyHash, Round, SecretKey,
    Signature,
};

pub(crate) const CHAIN: ChainId = ChainId([1, 2, 3, 4]);
pub(crate) const OTHER_CHAIN: ChainId = ChainId([9, 9, 9, 9]);
pub(crate) const I32_MAX: u32 = 2_147_483_647;

/// The key `bootstrap1` of every Tezos sandbox.
pub(crate) fn key() -> PublicKey {
    // Parsing validates the curve point, which is too slow to repeat for every request.
    static KEY: LazyLock<PublicKey> = LazyLock::new(|| {
        "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav"
            .parse()
            .unwrap()
    });
    KEY.clone()
}

/// The address of [`key`], which the fixtures sign with unless a test says otherwise.
pub(crate) fn hash() -> PublicKeyHash {
    key().hash()
}

pub(crate) fn bls_key() -> PublicKey {
    SecretKey::generate(Curve::Bls12_381)
        .unwrap()
        .public_key()
        .clone()
}

pub(crate) fn level_round(level: u32, round: u32) -> LevelRound {
    LevelRound::new(Level::new(level).unwrap(), Round::new(round).unwrap())
}

pub(crate) fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

/// Returns a distinct digest for each `byte`. The rules never see the message itself.
pub(crate) fn message(byte: u8) -> Digest {
    Digest([byte; 32])
}

pub(crate) fn signature(byte: u8) -> Signature {
    Signature::from_raw(Curve::Ed25519, &[byte; 64]).unwrap()
}

pub(crate) fn listed(first_levels: &[(ChainId, u32)]) -> Chains {
    Chains::Listed(
        first_levels
            .iter()
            .map(|(chain, first_level)| (*chain, level(*first_level)))
            .collect(),
    )
}

/// Returns an enrollment for a baker's key on one chain from level zero, with recorded signatures.
pub(crate) fn enrollment() -> Enrollment {
    Enrollment {
        generation: 0,
        public_key: key(),
        policy: Policy {
            role: KeyRole::Baker,
            signatures: SignatureMode::Recorded,
            kinds: Kind::ALL.iter().copied().collect(),
            operations: BTreeSet::new(),
            ballots: BTreeSet::new(),
            chains: listed(&[(CHAIN, 0)]),
            authorized_keys: Vec::new(),
        },
        imports: Vec::new(),
    }
}

/// Returns the default [`enrollment`] after `adjust` has changed its policy.
pub(crate) fn enrollment_with(adjust: impl FnOnce(&mut Policy)) -> Enrollment {
    let mut enrollment = enrollment();
    adjust(&mut enrollment.policy);
    enrollment
}

pub(crate) fn block(position: LevelRound, payload: Digest) -> Advance {
    Advance {
        key: hash(),
        chain: CHAIN,
        kind: Kind::Block,
        level_round: position,
        digest: payload,
    }
}

pub(crate) fn import(level: u32, round: Option<u32>) -> ImportedWatermark {
    ImportedWatermark {
        chain: CHAIN,
        kind: None,
        level: self::level(level),
        round: round.map(|round| Round::new(round).unwrap()),
    }
}

/// A cluster reduced to its replicated state and its leader's clock. Entries commit immediately.
pub(crate) struct Cluster {
    pub(crate) state: State,
    pub(crate) now: u64,
}

impl Cluster {
    /// Returns a state without keys.
    pub(crate) fn empty() -> Self {
        Self {
            state: State::default(),
            now: 1_700_000_000,
        }
    }

    /// Returns a state with one key, enrolled as in `enrollment`.
    pub(crate) fn with_key(enrollment: Enrollment) -> Self {
        let mut cluster = Self::empty();
        let outcome = cluster.command(OperatorCommand::Enroll(Box::new(enrollment)));
        assert_eq!(outcome, ApplyOutcome::Applied { generation: 1 });
        cluster
    }

    pub(crate) fn apply(&mut self, action: Action) -> ApplyOutcome {
        rules::apply(
            &mut self.state,
            &Proposal {
                at_s: self.now,
                action,
            },
        )
    }

    pub(crate) fn advance(&mut self, advance: Advance) -> ApplyOutcome {
        self.apply(Action::Advance(advance))
    }

    /// Requests a grant for the block identified by `payload`.
    pub(crate) fn request_block(
        &mut self,
        (level, round): (u32, u32),
        payload: u8,
    ) -> ApplyOutcome {
        self.advance(block(level_round(level, round), message(payload)))
    }

    /// Records a signature for a block.
    pub(crate) fn record(
        &mut self,
        (level, round): (u32, u32),
        payload: u8,
        signature_byte: u8,
    ) -> ApplyOutcome {
        let advance = block(level_round(level, round), message(payload));
        self.apply(Action::Record(Record {
            advance,
            signature: signature(signature_byte),
        }))
    }

    pub(crate) fn permit(&mut self, key: PublicKeyHash, subject: PermitSubject) -> ApplyOutcome {
        self.apply(Action::Permit(PermitRequest {
            key,
            digest: message(1),
            subject,
        }))
    }

    pub(crate) fn command(&mut self, command: OperatorCommand) -> ApplyOutcome {
        self.apply(Action::Command(command))
    }

    pub(crate) fn edit(&mut self, edit: Edit) -> ApplyOutcome {
        let generation = self.generation();
        self.command(OperatorCommand::Edit {
            key: hash(),
            generation,
            edit: Box::new(edit),
        })
    }

    pub(crate) fn disable(&mut self) -> ApplyOutcome {
        let generation = self.generation();
        self.command(OperatorCommand::Disable {
            key: hash(),
            generation,
        })
    }

    pub(crate) fn enable(&mut self) -> ApplyOutcome {
        let generation = self.generation();
        self.command(OperatorCommand::Enable {
            key: hash(),
            generation,
        })
    }

    pub(crate) fn raise(&mut self, kind: Option<Kind>, to: u32) -> ApplyOutcome {
        let generation = self.generation();
        self.command(OperatorCommand::RaiseWatermark {
            key: hash(),
            generation,
            chain: CHAIN,
            kind,
            level: level(to),
        })
    }

    /// Enrolls the known key again, at its current generation.
    pub(crate) fn enroll_again(&mut self, enrollment: Enrollment) -> ApplyOutcome {
        let generation = self.generation();
        self.command(OperatorCommand::Enroll(Box::new(Enrollment {
            generation,
            ..enrollment
        })))
    }

    pub(crate) fn generation(&self) -> u64 {
        self.state.keys.get(&hash()).map_or(0, |key| key.generation)
    }

    pub(crate) fn watermark(&self, kind: Kind) -> Option<&HighWatermark> {
        self.state.keys.get(&hash())?.watermarks.get(&(CHAIN, kind))
    }
}

pub(crate) fn granted(payload: u8) -> ApplyOutcome {
    ApplyOutcome::Granted {
        digest: message(payload),
        signatures: SignatureMode::Recorded,
    }
}

pub(crate) fn recorded(payload: u8, signature_byte: u8) -> ApplyOutcome {
    ApplyOutcome::Recorded {
        digest: message(payload),
        signature: signature(signature_byte),
    }
}

pub(crate) fn replayed(payload: u8, signature_byte: u8) -> ApplyOutcome {
    ApplyOutcome::Replayed {
        digest: message(payload),
        signature: signature(signature_byte),
    }
}

pub(crate) fn refused(refusal: Refusal) -> ApplyOutcome {
    ApplyOutcome::Refused(refusal)
}

pub(crate) fn closed(position: LevelRound, raised_at_s: u64) -> HighWatermark {
    HighWatermark {
        level_round: position,
        state: WatermarkState::Closed,
        raised_at_s,
    }
}
