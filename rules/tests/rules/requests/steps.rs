//! Generates the steps of random histories.

use proptest::prelude::*;
use rules::command::{Action, Advance, Edit, Enrollment, ImportedWatermark, OperatorCommand};
use rules::state::{Chains, Policy, SignatureMode};
use tezos::{ChainId, Kind};

use super::{CHAIN, I32_MAX, OTHER_CHAIN, enrollment, hash, level, level_round, listed, message};

/// One step of a history. Steps commit in order, and the values come from small ranges so that
/// retries, conflicts and late requests are common.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Requests a grant, with either of the modes that a leader can propose.
    Ask(Action),
    /// Signs the pending grant at index `skip`, and releases the signature as its mode requires.
    /// `noise` models an HSM that signs the same message differently each time.
    Finish { skip: usize, noise: u8 },
    /// Applies an operator command, with an outdated generation if `stale` is set.
    Command { stale: bool, what: Command },
    /// Advances the leader's clock.
    Pass { seconds: u32 },
}

#[derive(Clone, Debug)]
pub(crate) enum Command {
    Enroll {
        chains: Chains,
        signatures: SignatureMode,
        imports: Vec<ImportedWatermark>,
    },
    Edit {
        chains: Option<Chains>,
        signatures: Option<SignatureMode>,
    },
    Disable,
    Enable,
    Raise {
        chain: ChainId,
        kind: Option<Kind>,
        level: u32,
    },
}

impl Command {
    pub(crate) fn at(&self, generation: u64) -> OperatorCommand {
        let key = hash();
        match self.clone() {
            Self::Enroll {
                chains,
                signatures,
                imports,
            } => OperatorCommand::Enroll(Box::new(Enrollment {
                generation,
                policy: Policy {
                    chains,
                    signatures,
                    ..enrollment().policy
                },
                imports,
                ..enrollment()
            })),
            Self::Edit { chains, signatures } => {
                let edit = Box::new(Edit {
                    chains,
                    signatures,
                    ..Edit::default()
                });
                OperatorCommand::Edit {
                    key,
                    generation,
                    edit,
                }
            }
            Self::Disable => OperatorCommand::Disable { key, generation },
            Self::Enable => OperatorCommand::Enable { key, generation },
            Self::Raise {
                chain,
                kind,
                level: to,
            } => OperatorCommand::RaiseWatermark {
                key,
                generation,
                chain,
                kind,
                level: level(to),
            },
        }
    }
}

pub(crate) fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => request().prop_map(Step::Ask),
        6 => (0..4usize, 0..3u8).prop_map(|(skip, noise)| Step::Finish { skip, noise }),
        4 => (prop::bool::weighted(0.2), command())
            .prop_map(|(stale, command)| Step::Command { stale, what: command }),
        1 => prop_oneof![0..2000u32, Just(u32::MAX)].prop_map(|seconds| Step::Pass { seconds }),
    ]
}

fn request() -> impl Strategy<Value = Action> {
    (advance(), any::<bool>()).prop_map(|(advance, is_deterministic)| {
        if is_deterministic {
            Action::AdvanceDeterministic {
                baker: None,
                advance,
            }
        } else {
            Action::Advance(advance)
        }
    })
}

fn advance() -> impl Strategy<Value = Advance> {
    (chain(), kind(), any_level(), round(), 0..3u8).prop_map(
        |(chain, kind, level, round, payload)| Advance {
            key: hash(),
            chain,
            kind,
            level_round: level_round(level, round),
            digest: message(payload),
        },
    )
}

fn command() -> impl Strategy<Value = Command> {
    let import = (
        chain(),
        prop::option::of(kind()),
        any_level(),
        prop::option::of(round()),
    )
        .prop_map(|(chain, kind, level, round)| ImportedWatermark {
            chain,
            kind,
            ..super::import(level, round)
        });

    prop_oneof![
        3 => (chains(), signature_mode(), prop::collection::vec(import, 0..3)).prop_map(
            |(chains, signatures, imports)| Command::Enroll { chains, signatures, imports }
        ),
        3 => (prop::option::of(chains()), prop::option::of(signature_mode()))
            .prop_map(|(chains, signatures)| Command::Edit { chains, signatures }),
        3 => Just(Command::Disable),
        3 => Just(Command::Enable),
        1 => (chain(), prop::option::of(kind()), any_level())
            .prop_map(|(chain, kind, level)| Command::Raise { chain, kind, level }),
    ]
}

fn chain() -> impl Strategy<Value = ChainId> {
    prop_oneof![3 => Just(CHAIN), 1 => Just(OTHER_CHAIN)]
}

pub(crate) fn chains() -> impl Strategy<Value = Chains> {
    prop_oneof![
        3 => (0..3u32).prop_map(|first_level| listed(&[(CHAIN, first_level)])),
        1 => (0..3u32).prop_map(|first_level| listed(&[(CHAIN, first_level), (OTHER_CHAIN, 0)])),
        1 => (0..3u32).prop_map(|first_level| Chains::Any { first_level: level(first_level) }),
    ]
}

fn kind() -> impl Strategy<Value = Kind> {
    prop_oneof![3 => Just(Kind::Block), 1 => Just(Kind::Attestation)]
}

pub(crate) fn signature_mode() -> impl Strategy<Value = SignatureMode> {
    prop_oneof![
        Just(SignatureMode::Deterministic),
        Just(SignatureMode::Recorded),
        Just(SignatureMode::Auto)
    ]
}

fn any_level() -> impl Strategy<Value = u32> {
    prop_oneof![12 => 0..4u32, 1 => Just(I32_MAX - 1), 1 => Just(I32_MAX)]
}

fn round() -> impl Strategy<Value = u32> {
    prop_oneof![6 => 0..3u32, 1 => Just(I32_MAX)]
}
