//! The list of invariants, and the types that report violations of them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::availability::AvailabilityStats;

/// A property that every history must have.
///
/// A signature is *released* when the leader hands it out for delivery to a client.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Invariant {
    /// At most one message is signed per key, chain, message type, level and round.
    I1,
    /// High watermarks never decrease.
    I2,
    /// A signature is released only after the entry that authorizes it is durable on a quorum of
    /// disks.
    I3,
    /// After the faults are healed, every node knows about every released signature.
    I4,
    /// After the faults are healed, a new level is signed within the deadline.
    I5,
    /// Each node votes at most once per term, and each term has at most one leader.
    I6,
    /// At most one signature is released per consensus message.
    I7,
    /// No signature is released below a message that was already released when the request was
    /// sent.
    I8,
    /// Every released signature is valid.
    I9,
    /// Disabling a key or raising a watermark takes effect before the operator receives the reply.
    I10,
    /// Nothing is signed below the first level, at a closed level and round, or with an unknown
    /// key.
    I11,
    /// A log entry has the same content on every node.
    I12,
    /// Only requested messages are signed, and only the leader releases signatures.
    I13,
    /// Every refusal is justified, and a failure is never reported as a refusal.
    I14,
    /// Node IDs and node keys map one to one, permanently.
    I15,
    /// There are one, three or five voters, and they change only through joint consensus.
    I16,
    /// A new voter has all previously committed entries on disk.
    I17,
    /// A removed node releases no signature for an entry that follows its removal.
    I18,
    /// After a membership change, the cluster signs a new level in time even if one voter fails.
    I19,
    /// All nodes have the same state after applying the same entry.
    I20,
    /// The cluster never mistakes its own signature for another signer's.
    I21,
    /// An honest node partially signs at most one message per key, chain, message type, level and
    /// round.
    I22,
    /// An honest node never partially signs a generic operation, or a message that no baker
    /// requested.
    I23,
    /// A Byzantine node never obtains a full signature that I23 forbids, so it can't double sign if
    /// a single baker makes one request per round.
    I24,
    /// Once a redundant baker receives an attestation, no preattestation for a later round of that
    /// level is released unless that baker requested it.
    I25,
    /// A block is refused as `other_baker` only because of another baker, and as `conflict` only
    /// because of the same baker.
    I26,
    /// No new block is signed while the levels that count in a gap show another signer, unless a later
    /// pause has replaced that gap.
    I27,
    /// Without another signer, blocks are signed soon after a node can read the chain, and a key is
    /// paused only if evidence was lost.
    I28,
    /// The history is complete, is consistent and contains a signature. A violation means that the
    /// run proves nothing, not that the signer misbehaved.
    Evidence,
}

impl Invariant {
    /// All invariants, in the order of their numbers.
    pub const ALL: [Self; 29] = [
        Self::I1,
        Self::I2,
        Self::I3,
        Self::I4,
        Self::I5,
        Self::I6,
        Self::I7,
        Self::I8,
        Self::I9,
        Self::I10,
        Self::I11,
        Self::I12,
        Self::I13,
        Self::I14,
        Self::I15,
        Self::I16,
        Self::I17,
        Self::I18,
        Self::I19,
        Self::I20,
        Self::I21,
        Self::I22,
        Self::I23,
        Self::I24,
        Self::I25,
        Self::I26,
        Self::I27,
        Self::I28,
        Self::Evidence,
    ];

    /// Returns a one-line summary of the invariant.
    pub const fn summary(self) -> &'static str {
        match self {
            Self::I1 => "at most one message is signed per key, chain, type, level and round",
            Self::I2 => "high watermarks never decrease",
            Self::I3 => "a signature is released only after a quorum has stored its entry",
            Self::I4 => "after healing, all nodes know all released signatures",
            Self::I5 => "after healing, a new level is signed in time",
            Self::I6 => "one vote per node and one leader in each term",
            Self::I7 => "at most one signature is released per consensus message",
            Self::I8 => "no request below an already released level and round is signed",
            Self::I9 => "every released signature is valid",
            Self::I10 => "disabled keys and raised watermarks take effect",
            Self::I11 => "only enrolled keys sign, never below the first level or at a closed one",
            Self::I12 => "a log entry is the same on all nodes",
            Self::I13 => "only requested messages are signed, and only the leader releases them",
            Self::I14 => "every refusal is justified",
            Self::I15 => "node IDs and node keys map one to one, permanently",
            Self::I16 => "there are 1, 3 or 5 voters, which change only through joint consensus",
            Self::I17 => "a new voter has the committed entries",
            Self::I18 => "a removed node releases nothing",
            Self::I19 => "after a membership change, the cluster tolerates one failed voter",
            Self::I20 => "all nodes have the same state after the same entry",
            Self::I21 => "the cluster never mistakes its own signature for another signer's",
            Self::I22 => "an honest node partially signs at most one message per level and round",
            Self::I23 => "an honest node partially signs only requested consensus messages",
            Self::I24 => {
                "a Byzantine node obtains signatures only for requested consensus messages"
            }
            Self::I25 => "a later round has the consent of each baker that may be locked",
            Self::I26 => "a block refusal blames the baker that caused it",
            Self::I27 => "no block is signed while a gap shows another signer",
            Self::I28 => "no block is withheld and no key is paused without a reason",
            Self::Evidence => "the history is complete, and something was signed",
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Evidence => f.write_str("evidence"),
            numbered => write!(f, "{numbered:?}"),
        }
    }
}

/// A place where a history violates an invariant.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Violation {
    pub invariant: Invariant,
    /// The time in the history, in microseconds.
    pub at_us: u64,
    /// What happened.
    pub text: String,
    /// The line numbers that prove the violation, starting at 1. The last is where it occurred.
    pub lines: Vec<usize>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} at {} us, lines {:?}: {}",
            self.invariant, self.at_us, self.lines, self.text
        )
    }
}

/// The checker's verdict on a history.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CheckResult {
    /// The violations, sorted by line.
    pub violations: Vec<Violation>,
    pub figures: AvailabilityStats,
}

impl CheckResult {
    /// Returns whether every invariant held.
    #[must_use]
    pub const fn is_ok(&self) -> bool {
        self.violations.is_empty()
    }

    #[must_use]
    pub fn violates(&self, invariant: Invariant) -> bool {
        self.violations
            .iter()
            .any(|violation| violation.invariant == invariant)
    }

    /// Returns the violated invariants in numerical order.
    pub fn violated_invariants(&self) -> Vec<Invariant> {
        Invariant::ALL
            .into_iter()
            .filter(|invariant| self.violates(*invariant))
            .collect()
    }
}
