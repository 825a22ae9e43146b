//! Decodes messages, without the signer's code.
//!
//! The formats are in Octez: `block_header_repr.ml` and `fitness_repr.ml` for blocks,
//! `operation_repr.ml` for attestations. Those of tz4 keys have no committee slot (module
//! `Bls_mode`). Integers are big-endian.

use crate::base58;
use crate::history::Kind;

/// A level and a round.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct LevelRound {
    pub(crate) level: i64,
    pub(crate) round: i64,
}

impl std::fmt::Display for LevelRound {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "level {} round {}", self.level, self.round)
    }
}

/// The content of a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Content {
    /// A consensus message.
    Consensus {
        kind: Kind,
        chain: String,
        level_round: LevelRound,
    },
    /// An operation or a proof of possession.
    Other,
    /// An invalid consensus message.
    Malformed(&'static str),
}

impl Content {
    /// Decodes a message. `key` is the prefix or the hash of the key that signs it.
    pub(crate) fn decode(bytes: &[u8], key: &str) -> Self {
        let Some((magic, rest)) = bytes.split_first() else {
            return Self::Malformed("it is empty");
        };
        let mut reader = Reader(rest);
        let kind = match magic {
            0x11 => Kind::Block,
            0x12 => Kind::Preattestation,
            0x13 => Kind::Attestation,
            0x01 | 0x02 => return Self::Malformed("it is older than Tenderbake"),
            _ => return Self::Other,
        };
        let read = reader.chain().and_then(|chain| {
            let level_round = match kind {
                Kind::Block => reader.block()?,
                Kind::Preattestation | Kind::Attestation => {
                    reader.vote(kind, key.starts_with("tz4"))?
                }
            };
            Ok((chain, level_round))
        });
        match read {
            Ok((chain, level_round)) if reader.0.is_empty() => Self::Consensus {
                kind,
                chain,
                level_round,
            },
            Ok(_) => Self::Malformed("it has additional bytes"),
            Err(why) => Self::Malformed(why),
        }
    }
}

const PREATTESTATION: u8 = 20;
const ATTESTATION: u8 = 21;
const ATTESTATION_WITH_DAL: u8 = 23;
const BLS_PREATTESTATION: u8 = 40;
const BLS_ATTESTATION: u8 = 41;

type DecodeResult<T> = Result<T, &'static str>;

/// The rest of a message.
struct Reader<'bytes>(&'bytes [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> DecodeResult<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or("it is too short")?;
        self.0 = rest;
        Ok(*head)
    }

    fn byte(&mut self) -> DecodeResult<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    /// Reads a level or round: a signed number that is not negative.
    fn non_negative(&mut self) -> DecodeResult<i64> {
        let number = i32::from_be_bytes(self.take()?);
        if number < 0 {
            return Err("a level or round is negative");
        }
        Ok(number.into())
    }

    fn chain(&mut self) -> DecodeResult<String> {
        self.take().map(base58::encode_chain_id)
    }

    /// Reads level, protocol, predecessor, timestamp, passes, operations hash, fitness, context,
    /// payload hash, payload round, proof of work, an optional seed nonce hash, and votes.
    fn block(&mut self) -> DecodeResult<LevelRound> {
        let level = self.non_negative()?;
        self.byte()?;
        self.take::<32>()?;
        self.take::<8>()?;
        self.byte()?;
        self.take::<32>()?;
        let round = self.fitness(level)?;
        self.take::<32>()?;
        self.take::<32>()?;
        if self.non_negative()? > round {
            return Err("its payload is newer than the block");
        }
        self.take::<8>()?;
        match self.byte()? {
            0x00 => {}
            0xff => {
                self.take::<32>()?;
            }
            _ => return Err("its seed nonce flag is invalid"),
        }
        self.byte()?;
        Ok(LevelRound { level, round })
    }

    /// Reads version, level, locked round, predecessor round and round, each with its length. This
    /// round is the round of the block. The payload may be from an earlier round.
    fn fitness(&mut self, level: i64) -> DecodeResult<i64> {
        let length = u32::from_be_bytes(self.take()?);
        self.expect_length(1)?;
        if self.byte()? != 2 {
            return Err("its fitness is older than Tenderbake");
        }
        self.expect_length(4)?;
        if self.non_negative()? != level {
            return Err("its fitness has another level");
        }
        let locked = match (u32::from_be_bytes(self.take()?), length) {
            (0, 33) => None,
            (4, 37) => Some(self.non_negative()?),
            _ => return Err("the length of its fitness is wrong"),
        };
        self.expect_length(4)?;
        // The predecessor's round is encoded as -1 - round.
        if i32::from_be_bytes(self.take()?) >= 0 {
            return Err("the round of its predecessor is invalid");
        }
        self.expect_length(4)?;
        let round = self.non_negative()?;
        if locked.is_some_and(|locked| locked >= round) {
            return Err("its locked round is not below its round");
        }
        Ok(round)
    }

    fn expect_length(&mut self, length: u32) -> DecodeResult<()> {
        if u32::from_be_bytes(self.take()?) == length {
            Ok(())
        } else {
            Err("an item of its fitness has the wrong length")
        }
    }

    /// Reads branch, tag, committee slot (not for tz4), level, round, payload hash and DAL.
    fn vote(&mut self, kind: Kind, is_bls: bool) -> DecodeResult<LevelRound> {
        self.take::<32>()?;
        let tag = self.byte()?;
        match (kind, is_bls, tag) {
            (Kind::Preattestation, false, PREATTESTATION)
            | (Kind::Attestation, false, ATTESTATION | ATTESTATION_WITH_DAL) => {
                self.take::<2>()?;
            }
            (Kind::Preattestation, true, BLS_PREATTESTATION)
            | (Kind::Attestation, true, BLS_ATTESTATION) => {}
            (Kind::Block | Kind::Preattestation | Kind::Attestation, ..) => {
                return Err("its tag does not match its magic byte and key");
            }
        }
        let level_round = LevelRound {
            level: self.non_negative()?,
            round: self.non_negative()?,
        };
        self.take::<32>()?;
        if tag == ATTESTATION_WITH_DAL {
            self.zarith()?;
        }
        Ok(level_round)
    }

    /// Reads a number of variable length. The top bit of each byte shows whether another follows.
    fn zarith(&mut self) -> DecodeResult<()> {
        let mut first = true;
        loop {
            let byte = self.byte()?;
            if byte & 0x80 == 0 {
                return if byte == 0 && !first {
                    Err("its DAL bits have leading zeros")
                } else {
                    Ok(())
                };
            }
            first = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::test_vectors;

    #[derive(Deserialize)]
    struct Case {
        message_hex: String,
        tag: Option<u8>,
        kind: Kind,
        chain: String,
        level: i64,
        round: i64,
    }

    impl Case {
        fn key(&self) -> &'static str {
            match self.tag {
                Some(40 | 41) => "tz4",
                _ => "tz1",
            }
        }
    }

    fn messages() -> Vec<(Vec<u8>, Case)> {
        let all: Vec<Case> = test_vectors::load("consensus");
        assert!(all.len() > 10);
        let read = |case: Case| (hex::decode(&case.message_hex).unwrap(), case);
        all.into_iter().map(read).collect()
    }

    #[test]
    fn every_message_format_is_decoded() {
        for (bytes, case) in messages() {
            let expected = Content::Consensus {
                kind: case.kind,
                chain: case.chain.clone(),
                level_round: LevelRound {
                    level: case.level,
                    round: case.round,
                },
            };
            assert_eq!(
                Content::decode(&bytes, case.key()),
                expected,
                "{}",
                case.message_hex
            );
        }
    }

    #[test]
    fn a_message_of_the_wrong_length_is_invalid() {
        for (bytes, case) in messages() {
            for length in 0..bytes.len() {
                let cut = Content::decode(&bytes[..length], case.key());
                assert!(matches!(cut, Content::Malformed(_)), "{length}: {cut:?}");
            }
            let mut long = bytes.clone();
            long.push(1);
            let long = Content::decode(&long, case.key());
            assert_eq!(long, Content::Malformed("it has additional bytes"));
        }
    }

    #[test]
    fn an_attestation_for_another_type_of_key_is_invalid() {
        for (bytes, case) in messages() {
            let other = if case.key() == "tz4" { "tz1" } else { "tz4" };
            match Content::decode(&bytes, other) {
                // Blocks have the same format for all keys.
                Content::Consensus { kind, .. } => assert_eq!(kind, Kind::Block),
                Content::Malformed(why) => assert!(why.contains("tag"), "{why}"),
                Content::Other => panic!("a consensus message"),
            }
        }
    }

    #[test]
    fn an_operation_is_other_and_an_old_message_is_invalid() {
        assert_eq!(Content::decode(&[0x03, 0x12, 0x34], "tz1"), Content::Other);
        for old in [0x01, 0x02] {
            let read = Content::decode(&[old, 0, 0, 0, 0], "tz1");
            assert_eq!(read, Content::Malformed("it is older than Tenderbake"));
        }
    }
}
