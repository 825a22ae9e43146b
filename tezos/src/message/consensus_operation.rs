//! Reads preattestations and attestations.
//!
//! There are two layouts: with a committee slot for tz1 to tz3 keys (tags 20, 21, 23), and without one for
//! tz4 keys (tags 40, 41), whose signatures can be aggregated. The level is at byte 40 or 38, so the tag
//! must match the key.

use super::natural;
use super::reader::Reader;
use super::{DecodeError, Header, Kind};
use crate::{ChainId, Curve, LevelRound};

pub(super) const PREATTESTATION: u8 = 20;
const ATTESTATION: u8 = 21;
const ATTESTATION_WITH_DAL: u8 = 23;
pub(super) const BLS_PREATTESTATION: u8 = 40;
const BLS_ATTESTATION: u8 = 41;

/// Reads what follows the magic byte of a message of this `kind`.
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
    let level_round = LevelRound::new(reader.non_negative("level")?, reader.non_negative("round")?);
    reader.slice("payload hash", 32)?;
    if tag == ATTESTATION_WITH_DAL {
        natural::read_bitset(reader, "DAL bitset")?;
    }
    Ok(Header {
        kind,
        chain,
        level_round,
        bls_mode,
    })
}

/// Returns whether the tag is for the layout of tz4 keys. It must match the kind and the key.
fn is_bls_layout(kind: Kind, tag: u8, curve: Curve) -> Result<bool, DecodeError> {
    let (bls_mode, signers) = match (kind, tag) {
        (Kind::Preattestation, PREATTESTATION)
        | (Kind::Attestation, ATTESTATION | ATTESTATION_WITH_DAL) => (false, "tz1, tz2 and tz3"),
        (Kind::Preattestation, BLS_PREATTESTATION) | (Kind::Attestation, BLS_ATTESTATION) => {
            (true, "tz4")
        }
        _ => {
            return Err(DecodeError::ConsensusTag {
                tag,
                expected: kind,
            });
        }
    };
    if bls_mode == (curve == Curve::Bls12_381) {
        Ok(bls_mode)
    } else {
        Err(DecodeError::ConsensusCurve {
            tag,
            signers,
            curve,
        })
    }
}
