//! The result of a check.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::figures::Figures;

/// An invariant: a promise that a history can break.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Invariant {
    /// Only one message is signed for each key, chain, kind, level and round.
    I1,
    /// High watermarks never go down.
    I2,
    /// A signature is released only after a majority has stored the entry that allows it.
    I3,
    /// After healing, every node has the high watermarks of all released signatures.
    I4,
    /// After healing, a new level is signed within the bound.
    I5,
    /// Each node votes once in a term, and each term has one leader.
    I6,
    /// Only one signature of a consensus message is released.
    I7,
    /// Nothing is released below a message that was released before the request.
    I8,
    /// Every released signature is valid.
    I9,
    /// Disabled keys and raised watermarks take effect before the operator gets the reply.
    I10,
    /// Nothing is signed below the first level, where it is closed, or with an unknown key.
    I11,
    /// A log entry has the same content on all nodes.
    I12,
    /// Only valid requests are signed, and only the leader releases signatures.
    I13,
    /// Every refusal has a reason. A failure is not a refusal.
    I14,
    /// Each node has one key, and each key one node, permanently.
    I15,
    /// There are 1, 3 or 5 voters. Others replace them only through a membership with both sets.
    I16,
    /// A new voter has everything on disk that was committed before.
    I17,
    /// A removed node releases nothing for an entry after its removal.
    I18,
    /// After a change of the voters, one of them may fail.
    I19,
    /// All nodes have the same state after the same entry.
    I20,
    /// The cluster never takes its own signature for that of another signer.
    I21,
    /// An honest node makes its part for only one message of each key, chain, kind, level and round.
    I22,
    /// An honest node makes no part that no baker has requested, and none for an operation.
    I23,
    /// A traitor gets no signature that no baker has requested, and none of an operation.
    I24,
    /// If a baker gets an attestation, no preattestation of a later round of that level is released unless it has asked for it.
    I25,
    /// A block is refused as `other_baker` only because of another baker, and as `conflict` only because of the same one.
    I26,
    /// The history proves nothing: it is incomplete or contradictory, or nothing was signed. This
    /// says nothing about the signer.
    Evidence,
}

impl Invariant {
    /// All invariants, in the order of their numbers.
    pub const ALL: [Self; 27] = [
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
        Self::Evidence,
    ];

    /// Returns the promise as text.
    pub const fn promise(self) -> &'static str {
        match self {
            Self::I1 => "one message per key, chain, kind, level and round",
            Self::I2 => "high watermarks never go down",
            Self::I3 => "nothing released before a majority has stored the entry",
            Self::I4 => "after healing, all nodes know all released signatures",
            Self::I5 => "after healing, a new level is signed in time",
            Self::I6 => "one vote per node and one leader in each term",
            Self::I7 => "one released signature per message",
            Self::I8 => "nothing released below an earlier release",
            Self::I9 => "every released signature is valid",
            Self::I10 => "disabled keys and raised watermarks take effect",
            Self::I11 => "nothing below the first level, closed, or with an unknown key",
            Self::I12 => "a log entry is the same on all nodes",
            Self::I13 => "only requested messages, released only by the leader",
            Self::I14 => "every refusal has a reason",
            Self::I15 => "one key for each node, permanently",
            Self::I16 => "1, 3 or 5 voters, replaced in a joint step",
            Self::I17 => "a new voter has the committed entries",
            Self::I18 => "a removed node releases nothing",
            Self::I19 => "after a change of the voters, one of them may fail",
            Self::I20 => "all nodes have the same state after the same entry",
            Self::I21 => "no own signature is taken for that of another signer",
            Self::I22 => "a node's parts are for one message per level and round",
            Self::I23 => "parts only for consensus messages that a baker has requested",
            Self::I24 => "a traitor gets only consensus messages that a baker has requested",
            Self::I25 => "a later round has the consent of each baker that may be locked",
            Self::I26 => "only a baker's conflict with itself is a conflict",
            Self::Evidence => "the history is complete, and something was signed",
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Evidence => out.write_str("evidence"),
            promise => write!(out, "{promise:?}"),
        }
    }
}

/// A broken invariant.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// The time in the history, in microseconds.
    pub at_us: u64,
    /// What happened.
    pub text: String,
    /// The lines that prove it, from 1. The last one is where it happened.
    pub lines: Vec<usize>,
}

impl fmt::Display for Violation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} at {} us, lines {:?}: {}",
            self.invariant, self.at_us, self.lines, self.text
        )
    }
}

/// The result of a check.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CheckResult {
    /// The violations, sorted by line.
    pub violations: Vec<Violation>,
    /// The figures of the run.
    pub figures: Figures,
}

impl CheckResult {
    /// Returns whether no invariant was broken.
    #[must_use]
    pub const fn is_ok(&self) -> bool {
        self.violations.is_empty()
    }

    /// Returns whether an invariant was broken.
    #[must_use]
    pub fn breaks(&self, invariant: Invariant) -> bool {
        self.violations
            .iter()
            .any(|found| found.invariant == invariant)
    }

    /// Returns the broken invariants, in the order of their numbers.
    pub fn broken(&self) -> Vec<Invariant> {
        Invariant::ALL
            .into_iter()
            .filter(|invariant| self.breaks(*invariant))
            .collect()
    }
}
