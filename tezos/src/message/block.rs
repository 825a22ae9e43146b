//! Decodes unsigned Tenderbake block headers.
//!
//! A decision needs only the chain, level and round, which are in the shell header and its fitness.
//! Those are read and cross-checked in full, so that an unknown layout is refused rather than
//! misread. The protocol data after them is opaque, so that a new protocol can change it. The
//! message's digest still covers it, so only one block can be signed for each level and round.
//!
//! # Layout
//!
//! In protocols 025 to 027, a block message is 198, 202, 230 or 234 bytes long, depending on whether
//! it includes a locked round and a seed nonce hash. Where two offsets appear, the second applies
//! with a locked round. Sizes such as 4+4 are a length prefix followed by the value.
//!
//! | Offset | Size | Field | Validation |
//! |---|---|---|---|
//! | 1 | 4 | Chain ID | Allowed by the policy |
//! | 5 | 4 | Level | |
//! | 9 | 1 | Protocol level | |
//! | 10 | 32 | Predecessor | |
//! | 42 | 8 | Timestamp in seconds | |
//! | 50 | 1 | Validation passes | |
//! | 51 | 32 | Operations hash | |
//! | 83 | 4 | Fitness length | 33, or 37 with a locked round |
//! | 87 | 4+1 | Fitness version | 2 |
//! | 92 | 4+4 | Fitness level | Equal to the level |
//! | 100 | 4 (+4) | Locked round (optional) | Less than the round |
//! | 104/108 | 4+4 | -1 minus the predecessor's round | Negative |
//! | 112/116 | 4+4 | **Round** | Compared with the watermark |
//! | 120/124 | 32 | Context hash | |
//! | 152/156 | The rest | Protocol data | At most 4,096 bytes |
//!
//! The protocol data currently holds the payload hash and round, the proof-of-work nonce, an
//! optional seed nonce hash and the per-block votes. The watermark can't use the payload round,
//! because a block that re-proposes an earlier payload keeps that payload's lower round.

use super::DecodeError;
use super::header::{Header, Kind};
use super::reader::Reader;
use crate::{ChainId, Level, LevelRound, Round};

/// The fitness version of Tenderbake (Octez, `constants_repr.ml`, `fitness_version_number`).
const FITNESS_VERSION: u8 = 2;

/// The length of a fitness without and with a locked round.
const UNLOCKED_LEN: u32 = 33;
const LOCKED_LEN: u32 = 37;

/// Protocols 025 to 027 have at most 78 bytes of protocol data.
const PROTOCOL_DATA_LEN_MAX: usize = 4096;

/// Reads a block header, starting after the magic byte.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<Header, DecodeError> {
    let chain = ChainId(reader.array("chain id")?);

    // The shell header, which all protocols share.
    let level = reader.non_negative("level")?;
    reader.slice("protocol level", 1)?;
    reader.slice("predecessor", 32)?;
    reader.slice("timestamp", 8)?;
    reader.slice("validation passes", 1)?;
    reader.slice("operations hash", 32)?;
    let round = read_fitness(reader, level)?;
    reader.slice("context hash", 32)?;

    reader.rest("protocol data", PROTOCOL_DATA_LEN_MAX)?;

    Ok(Header {
        kind: Kind::Block,
        chain,
        level_round: LevelRound::new(level, round),
        bls_mode: false,
    })
}

/// Reads the block's fitness, and returns the round in it.
///
/// A fitness has five length-prefixed items: the version, the level, the locked round (which can be
/// empty), the predecessor's round and the block's own round.
fn read_fitness(reader: &mut Reader<'_>, level: Level) -> Result<Round, DecodeError> {
    let offset = reader.offset();
    let length = reader.u32("fitness")?;
    if length != UNLOCKED_LEN && length != LOCKED_LEN {
        return Err(fitness_error("length", offset, length, "33 or 37"));
    }

    read_fitness_version(reader)?;

    expect_length(reader, "level length", 4)?;
    let fitness_level: Level = reader.non_negative("fitness level")?;
    if fitness_level != level {
        return Err(DecodeError::Inconsistent(format!(
            "the header has level {level}, but its fitness has level {fitness_level}"
        )));
    }

    let locked_round: Option<Round> = if length == LOCKED_LEN {
        expect_length(reader, "locked round length", 4)?;
        Some(reader.non_negative("locked round")?)
    } else {
        expect_length(reader, "locked round length", 0)?;
        None
    };

    read_predecessor_round(reader)?;

    expect_length(reader, "round length", 4)?;
    let round: Round = reader.non_negative("round")?;
    if let Some(locked) = locked_round
        && locked >= round
    {
        return Err(DecodeError::Inconsistent(format!(
            "the locked round {locked} is not below the round {round}"
        )));
    }

    Ok(round)
}

fn read_fitness_version(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    expect_length(reader, "version length", 1)?;
    let offset = reader.offset();
    let version = reader.u8("fitness version")?;
    if version != FITNESS_VERSION {
        return Err(fitness_error("version", offset, version.into(), "2"));
    }
    Ok(())
}

fn read_predecessor_round(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    expect_length(reader, "predecessor round length", 4)?;
    let offset = reader.offset();
    // The round is stored as -1 - round, which is its bitwise complement.
    let predecessor_round = !reader.u32("predecessor round")?;
    if Round::new(predecessor_round).is_none() {
        let problem = "must be encoded as a negative number";
        return Err(DecodeError::field("predecessor round", offset, problem));
    }
    Ok(())
}

/// Reads the length prefix of a fitness item, which must equal `expected`.
fn expect_length(
    reader: &mut Reader<'_>,
    field: &'static str,
    expected: u32,
) -> Result<(), DecodeError> {
    let offset = reader.offset();
    let found = reader.u32(field)?;
    if found != expected {
        return Err(fitness_error(field, offset, found, &expected.to_string()));
    }
    Ok(())
}

fn fitness_error(field: &'static str, offset: usize, found: u32, expected: &str) -> DecodeError {
    DecodeError::Fitness {
        field,
        offset,
        problem: format!("is {found}, not {expected}"),
    }
}
