//! Decodes consensus messages independently of the signer, to find their level and round.
//!
//! Octez defines the formats in `block_header_repr.ml` and `fitness_repr.ml` for blocks, and in
//! `operation_repr.ml` for preattestations and attestations. All integers are big-endian.

use crate::base58;
use crate::history::Kind;

/// A position in consensus, ordered by level and then by round.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct LevelRound {
    pub(crate) level: i64,
    pub(crate) round: i64,
}

impl std::fmt::Display for LevelRound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "level {} round {}", self.level, self.round)
    }
}

/// What the checks need to know about a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Content {
    /// A block, preattestation or attestation.
    Consensus {
        kind: Kind,
        chain: String,
        level_round: LevelRound,
    },
    /// A message without a watermark, such as a generic operation or a proof of possession.
    Other,
    /// An invalid consensus message, and what's wrong with it.
    Malformed(&'static str),
}

impl Content {
    /// Decodes a message. The format of a vote depends on the type of `key`, the public key hash
    /// that signs it.
    pub(crate) fn decode(bytes: &[u8], key: &str) -> Self {
        let Some((magic, rest)) = bytes.split_first() else {
            return Self::Malformed("it is empty");
        };
        let kind = match magic {
            0x11 => Kind::Block,
            0x12 => Kind::Preattestation,
            0x13 => Kind::Attestation,
            0x01 | 0x02 => return Self::Malformed("it is older than Tenderbake"),
            _ => return Self::Other,
        };

        Self::decode_consensus(kind, rest, key).unwrap_or_else(Self::Malformed)
    }

    fn decode_consensus(kind: Kind, bytes: &[u8], key: &str) -> DecodeResult<Self> {
        let mut reader = Reader(bytes);
        let chain = reader.chain()?;
        let level_round = match kind {
            Kind::Block => reader.block()?,
            Kind::Preattestation | Kind::Attestation => {
                reader.vote(kind, key.starts_with("tz4"))?
            }
        };

        if !reader.0.is_empty() {
            return Err("it has trailing bytes");
        }
        Ok(Self::Consensus {
            kind,
            chain,
            level_round,
        })
    }
}

// Operation tags.
const PREATTESTATION: u8 = 20;
const ATTESTATION: u8 = 21;
const ATTESTATION_WITH_DAL: u8 = 23;
const BLS_PREATTESTATION: u8 = 40;
const BLS_ATTESTATION: u8 = 41;

const PROTOCOL_DATA_LEN_MAX: usize = 4096;

type DecodeResult<T> = Result<T, &'static str>;

/// A cursor over the unread part of a message.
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

    /// Reads a level or round, which is encoded as a signed integer.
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

    fn block(&mut self) -> DecodeResult<LevelRound> {
        let level = self.non_negative()?;
        let _protocol = self.byte()?;
        let _predecessor = self.take::<32>()?;
        let _timestamp = self.take::<8>()?;
        let _validation_passes = self.byte()?;
        let _operations_hash = self.take::<32>()?;
        let round = self.fitness(level)?;
        let _context = self.take::<32>()?;

        // The rest belongs to the protocol, and has no bearing on the level or round.
        let protocol_data = std::mem::take(&mut self.0);
        if protocol_data.len() > PROTOCOL_DATA_LEN_MAX {
            return Err("its protocol data is too long");
        }
        Ok(LevelRound { level, round })
    }

    /// Reads a block's fitness and returns the block's round, which can be later than its
    /// payload's.
    ///
    /// The fitness is a list of length-prefixed items: the version, the level, an optional locked
    /// round, the predecessor's round and the block's round.
    fn fitness(&mut self, level: i64) -> DecodeResult<i64> {
        let length = u32::from_be_bytes(self.take()?);

        self.expect_length(1)?;
        if self.byte()? != 2 {
            return Err("its fitness is older than Tenderbake");
        }

        self.expect_length(4)?;
        if self.non_negative()? != level {
            return Err("the level in its fitness does not match its header");
        }

        let locked_round = match (u32::from_be_bytes(self.take()?), length) {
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
        if locked_round.is_some_and(|locked_round| locked_round >= round) {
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

    /// Reads a preattestation or attestation. Those of tz4 keys have their own tags and omit the
    /// committee slot (see `Bls_mode` in Octez).
    fn vote(&mut self, kind: Kind, is_bls: bool) -> DecodeResult<LevelRound> {
        let _branch = self.take::<32>()?;
        let tag = self.byte()?;
        match (kind, is_bls, tag) {
            (Kind::Preattestation, false, PREATTESTATION)
            | (Kind::Attestation, false, ATTESTATION | ATTESTATION_WITH_DAL) => {
                let _slot = self.take::<2>()?;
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
        let _payload_hash = self.take::<32>()?;
        if tag == ATTESTATION_WITH_DAL {
            self.skip_dal_bitset()?;
        }
        Ok(level_round)
    }

    /// Skips the DAL bitset, a variable-length integer in which the top bit of each byte says
    /// whether another byte follows.
    fn skip_dal_bitset(&mut self) -> DecodeResult<()> {
        let mut byte = self.byte()?;
        while byte & 0x80 != 0 {
            byte = self.byte()?;
            if byte == 0 {
                return Err("its DAL bits have leading zeros");
            }
        }
        Ok(())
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
        let cases: Vec<Case> = test_vectors::load("consensus");
        assert!(cases.len() > 10);
        cases
            .into_iter()
            .map(|case| (hex::decode(&case.message_hex).unwrap(), case))
            .collect()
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
            // A block can have any protocol data after its fitness and context hash.
            let (shortest, longest, reason) = if bytes[0] == 0x11 {
                let header = 87 + usize::from(bytes[86]) + 32;
                (header, header + 4096, "its protocol data is too long")
            } else {
                (bytes.len(), bytes.len(), "it has trailing bytes")
            };

            for length in 0..shortest {
                let truncated = Content::decode(&bytes[..length], case.key());
                std::assert_matches!(truncated, Content::Malformed(_), "{length}: {truncated:?}");
            }

            let mut extended = bytes.clone();
            extended.resize(longest, 1);
            assert_eq!(
                Content::decode(&extended, case.key()),
                Content::decode(&bytes, case.key())
            );

            extended.push(1);
            let extended = Content::decode(&extended, case.key());
            assert_eq!(extended, Content::Malformed(reason));
        }
    }

    #[test]
    fn an_attestation_for_another_type_of_key_is_invalid() {
        for (bytes, case) in messages() {
            let other = if case.key() == "tz4" { "tz1" } else { "tz4" };
            match Content::decode(&bytes, other) {
                // Blocks have the same format for all keys.
                Content::Consensus { kind, .. } => assert_eq!(kind, Kind::Block),
                Content::Malformed(reason) => assert!(reason.contains("tag"), "{reason}"),
                Content::Other => panic!("a consensus message"),
            }
        }
    }

    #[test]
    fn generic_operations_pass_but_pre_tenderbake_messages_are_invalid() {
        assert_eq!(Content::decode(&[0x03, 0x12, 0x34], "tz1"), Content::Other);
        for old in [0x01, 0x02] {
            let content = Content::decode(&[old, 0, 0, 0, 0], "tz1");
            assert_eq!(content, Content::Malformed("it is older than Tenderbake"));
        }
    }
}
