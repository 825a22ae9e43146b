//! Decodes preattestations and attestations.
//!
//! There are two layouts. Keys from tz1 to tz3 sign a committee slot, while tz4 keys omit it so
//! that their signatures can be aggregated. The slot shifts the level and round by two bytes, so we
//! accept only the layout that matches the key's curve.
//!
//! The operation tag at offset 37 must match both the magic byte and the key's curve.
//!
//! | Tag | Message | Keys | Level offset | Round offset | Length |
//! |---|---|---|---|---|---|
//! | 20 | Preattestation | tz1, tz2, tz3 | 40 | 44 | 80 |
//! | 21 | Attestation | tz1, tz2, tz3 | 40 | 44 | 80 |
//! | 23 | Attestation with DAL content | tz1, tz2, tz3 | 40 | 44 | 81 or more |
//! | 40 | Preattestation, BLS mode | tz4 | 38 | 42 | 78 |
//! | 41 | Attestation, BLS mode | tz4 | 38 | 42 | 78 |
//!
//! tz4 keys always use BLS mode from protocol 027 on. Before that, a test network could turn it off
//! with the constant `aggregate_attestation`. It would then send tags 20, 21 and 23 to tz4 keys, and
//! Quorate would refuse them. A companion key signs exactly the same bytes as its consensus key.
//!
//! The DAL bitset must have its shortest encoding, because any other would turn the same
//! attestation into a second message.

use super::DecodeError;
use super::header::{Header, Kind};
use super::natural;
use super::reader::Reader;
use crate::{ChainId, Curve, LevelRound};

pub(super) const PREATTESTATION: u8 = 20;
const ATTESTATION: u8 = 21;
const ATTESTATION_WITH_DAL: u8 = 23;
pub(super) const BLS_PREATTESTATION: u8 = 40;
const BLS_ATTESTATION: u8 = 41;

/// Reads a preattestation or attestation, starting after the magic byte.
pub(super) fn read(
    reader: &mut Reader<'_>,
    kind: Kind,
    curve: Curve,
) -> Result<Header, DecodeError> {
    let chain = ChainId(reader.array("chain id")?);
    reader.slice("branch", 32)?;

    let tag = reader.u8("operation tag")?;
    let bls_mode = is_bls_layout(kind, tag, curve)?;
    if !bls_mode {
        reader.slice("committee slot", 2)?;
    }

    let level = reader.non_negative("level")?;
    let round = reader.non_negative("round")?;
    reader.slice("payload hash", 32)?;
    if tag == ATTESTATION_WITH_DAL {
        natural::read_bitset(reader, "DAL bitset")?;
    }

    Ok(Header {
        kind,
        chain,
        level_round: LevelRound::new(level, round),
        bls_mode,
    })
}

/// Checks `tag` against the message kind and the key's curve, and returns whether it selects the
/// tz4 layout.
fn is_bls_layout(kind: Kind, tag: u8, curve: Curve) -> Result<bool, DecodeError> {
    let bls_mode = match (kind, tag) {
        (Kind::Preattestation, PREATTESTATION)
        | (Kind::Attestation, ATTESTATION | ATTESTATION_WITH_DAL) => false,
        (Kind::Preattestation, BLS_PREATTESTATION) | (Kind::Attestation, BLS_ATTESTATION) => true,
        _ => {
            return Err(DecodeError::ConsensusTag {
                tag,
                expected: kind,
            });
        }
    };

    let is_bls_key = curve == Curve::Bls12_381;
    if bls_mode != is_bls_key {
        let signers = if bls_mode { "tz4" } else { "tz1, tz2 and tz3" };
        return Err(DecodeError::ConsensusCurve {
            tag,
            signers,
            curve,
        });
    }
    Ok(bls_mode)
}
