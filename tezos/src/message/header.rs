//! The fields that blocks, preattestations and attestations have in common.

use crate::coded_enum::coded_enum;
use crate::{ChainId, LevelRound};

coded_enum! {
    /// The kind of a consensus message. A key has a high watermark for each kind.
    pub enum Kind as "kind" known "block, preattestation, attestation" {
        /// A block header, magic byte 0x11.
        Block = 0 "block",
        /// A preattestation, magic byte 0x12.
        Preattestation = 1 "preattestation",
        /// An attestation with or without DAL content, magic byte 0x13.
        Attestation = 2 "attestation",
    }
}

/// The fields of a consensus message that decide whether it may be signed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) chain: ChainId,
    pub(super) level_round: LevelRound,
    /// Whether this is a preattestation or attestation in the tz4 layout, without a committee slot.
    pub(super) bls_mode: bool,
}
