//! Detects levels that another signer recorded incorrectly for a tz4 key.
//!
//! Unlike other attestations, a tz4 attestation has no committee slot before its level. Two signers
//! skip a slot anyway: octez-signer before July 2025 (tezos-mirror `554a85e7ac`) and tacoinfra's
//! remote-signer (`tezos_signer/sigreq.py`). They read the level two bytes too late, and record the
//! low half of the level followed by the high half of the round. For example, level 106, round 0
//! becomes level 6,946,816.
//!
//! The true level can't be recovered and may be higher, so importing such a watermark could allow
//! double signing.

use tezos::{Curve, Kind, PublicKeyHash};

use super::watermark::{ForeignWatermark, SourceSigner};

/// How far a plausible level can be from a trusted one: about two months of 6-second blocks.
const LEVELS_APART_MAX: i64 = 1_000_000;

/// In a misread level, these bits come from the high half of the round, so they are zero.
const LOW_HALF: i64 = 0xffff;

/// Returns whether the bug can affect this combination of signer, key and message type.
pub(super) fn is_possible(watermark: &ForeignWatermark) -> bool {
    let may_be_attestation = matches!(
        watermark.kind,
        Ok(Kind::Preattestation | Kind::Attestation) | Err(_)
    );
    let signer_has_bug = match watermark.signer {
        SourceSigner::Octez | SourceSigner::Tacoinfra => true,
        SourceSigner::OctezBaker | SourceSigner::Signatory | SourceSigner::Quorate => false,
    };
    let is_tz4 = watermark
        .key
        .parse::<PublicKeyHash>()
        .is_ok_and(|key| key.curve() == Curve::Bls12_381);

    may_be_attestation && signer_has_bug && is_tz4
}

/// Returns the reason to suspect that a watermark was misread, if there is one.
///
/// `trusted_level` is the highest level on the same chain that the bug can't have affected.
pub(super) fn suspicion(
    watermark: &ForeignWatermark,
    trusted_level: Option<i64>,
) -> Option<String> {
    if !is_possible(watermark) {
        return None;
    }
    let Some(trusted_level) = trusted_level else {
        return Some("no other watermark on this chain confirms it".to_owned());
    };

    let distance = watermark
        .level
        .saturating_sub(trusted_level)
        .saturating_abs();
    if distance > LEVELS_APART_MAX {
        return Some(format!(
            "it is far from the other watermarks, whose highest level is {trusted_level}"
        ));
    }
    // A misread level can land near the trusted one by chance. This also rejects one genuine level
    // in 65,536, which the operator must then enter manually.
    if watermark.level & LOW_HALF == 0 {
        return Some("it is a multiple of 65536, which suggests a misread level".to_owned());
    }
    None
}
