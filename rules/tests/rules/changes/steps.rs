//! What can happen to a key, and what its operator can do.

use rules::change::{Intent, Resume};

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Event(Event),
    Command(Command),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The cluster attests the next level, if it can.
    Sign,
    /// The other signer attests the next level, and the chain includes that attestation.
    OtherSigns,
    /// The chain monitor notices the other signer.
    Detect,
    /// This many levels pass.
    Wait(u32),
    /// The octez-node fails or recovers.
    ToggleOctezNode,
    /// Another cluster starts or stops claiming the key.
    ToggleClaim,
    /// Every node loses its `stops.json`.
    LoseRecord,
    /// The cluster is recovered from a current backup, and that is interrupted after this many
    /// commands.
    Recover(usize),
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Command {
    /// `key enroll --watermarks`, with round 0 of this level.
    Migrate(u32),
    /// `key enroll --watermarks` with the baker's file, which has the head whether or not it was
    /// signed.
    ImportBakerFile,
    /// The last recovery of a disabled key, once more.
    RepeatRecovery,
    /// `key enroll --chain`, with this first level.
    Enroll(u32),
    /// `key enroll --override-stop`, from the level at which the chain starts.
    EnrollOnPurpose,
    /// `key edit --chain`, with this first level.
    SetChain(u32),
    /// `key edit --chain`, leaving only another chain.
    RemoveChain,
    /// `key edit --kind block`.
    RemoveKinds,
    /// `key edit`, allowing every kind again, from a program that runs no preflight check.
    AddKindsUnchecked,
    Apply {
        enabled: bool,
    },
    Enable,
    Disable,
    Raise(u32),
}

impl Command {
    pub(super) fn intent(self) -> Intent {
        Intent {
            has_passed_preflight: self != Self::AddKindsUnchecked,
            resume: match self {
                Self::Enable | Self::EnrollOnPurpose => Resume::OnPurpose,
                _ => Resume::InHandover,
            },
            allows_far_ahead: false,
            is_recovery: self == Self::RepeatRecovery,
            is_from_keys_file: matches!(self, Self::Apply { .. }),
        }
    }
}
