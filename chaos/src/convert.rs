//! Converts the node's types to those of the checker.

use checker::history::{Kind, SignatureMode};
use rules::state;

#[must_use]
pub const fn kind(kind: tezos::Kind) -> Kind {
    match kind {
        tezos::Kind::Block => Kind::Block,
        tezos::Kind::Preattestation => Kind::Preattestation,
        tezos::Kind::Attestation => Kind::Attestation,
    }
}

#[must_use]
pub const fn signature_mode(mode: state::SignatureMode) -> SignatureMode {
    match mode {
        state::SignatureMode::Deterministic => SignatureMode::Deterministic,
        state::SignatureMode::Recorded => SignatureMode::Recorded,
        state::SignatureMode::Auto => SignatureMode::Auto,
    }
}
