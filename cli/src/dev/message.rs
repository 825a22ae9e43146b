//! Blocks and attestations as a baker sends them, for the demo and the tests.
//!
//! The layouts follow `block_header_repr.ml` and `operation_repr.ml` in Octez. This encoder is
//! independent of the decoder in `tezos`, so that the tests can expose mistakes in the decoder.

use tezos::{ChainId, Curve, Kind, LevelRound};

/// Returns the bytes to sign. Varying `content` changes only the payload hash.
pub fn consensus(
    curve: Curve,
    kind: Kind,
    chain: ChainId,
    level_round: LevelRound,
    content: u64,
) -> Vec<u8> {
    match kind {
        Kind::Block => block(chain, level_round, content),
        Kind::Preattestation => attestation(curve, PREATTESTATION, chain, level_round, content),
        Kind::Attestation => attestation(curve, ATTESTATION, chain, level_round, content),
    }
}

/// The bytes that distinguish a preattestation from an attestation.
struct Tags {
    magic_byte: u8,
    operation: u8,
    bls_operation: u8,
}

const PREATTESTATION: Tags = Tags {
    magic_byte: 0x12,
    operation: 20,
    bls_operation: 40,
};
const ATTESTATION: Tags = Tags {
    magic_byte: 0x13,
    operation: 21,
    bls_operation: 41,
};

fn attestation(
    curve: Curve,
    tags: Tags,
    chain: ChainId,
    level_round: LevelRound,
    content: u64,
) -> Vec<u8> {
    let mut bytes = vec![tags.magic_byte];
    bytes.extend(chain.as_bytes());
    bytes.extend(BRANCH);

    match curve {
        // A tz4 key omits the committee slot so that its signatures can be aggregated.
        Curve::Bls12_381 => bytes.push(tags.bls_operation),
        Curve::Ed25519 | Curve::Secp256k1 | Curve::P256 => {
            bytes.push(tags.operation);
            bytes.extend(COMMITTEE_SLOT.to_be_bytes());
        }
    }

    bytes.extend(level_round.level.get().to_be_bytes());
    bytes.extend(level_round.round.get().to_be_bytes());
    bytes.extend(payload_hash(content));
    bytes
}

fn block(chain: ChainId, level_round: LevelRound, content: u64) -> Vec<u8> {
    let level = level_round.level.get().to_be_bytes();
    let round = level_round.round.get().to_be_bytes();

    let mut bytes = vec![0x11];
    bytes.extend(chain.as_bytes());
    bytes.extend(level);
    bytes.push(1); // protocol level
    bytes.extend(BRANCH); // predecessor
    bytes.extend(TIMESTAMP.to_be_bytes());
    bytes.push(4); // validation passes
    bytes.extend([0x0a; 32]); // operations hash

    bytes.extend(33_u32.to_be_bytes()); // fitness: five items, no locked round
    for item in [&[2][..], &level, &[], &PREDECESSOR_ROUND_ZERO, &round] {
        let length = u32::try_from(item.len()).unwrap_or(u32::MAX);
        bytes.extend(length.to_be_bytes());
        bytes.extend(item);
    }

    bytes.extend([0x0c; 32]); // context hash
    bytes.extend(payload_hash(content));
    bytes.extend(round); // payload round
    bytes.extend([0; 8]); // proof of work nonce
    bytes.push(0); // no seed nonce hash
    bytes.push(0); // votes
    bytes
}

fn payload_hash(content: u64) -> [u8; 32] {
    let mut hash = [0x5a; 32];
    for (byte, value) in hash.iter_mut().zip(content.to_be_bytes()) {
        *byte = value;
    }
    hash
}

const BRANCH: [u8; 32] = [0xb5; 32];
const COMMITTEE_SLOT: u16 = 7;
const TIMESTAMP: i64 = 1_780_000_000;
/// The fitness encodes the predecessor's round as `-1 - round`.
const PREDECESSOR_ROUND_ZERO: [u8; 4] = [0xff; 4];

#[cfg(test)]
mod tests {
    use tezos::message::SignableMessage;
    use tezos::{Level, Round};

    use super::*;

    #[test]
    fn messages_of_all_kinds_decode_on_every_curve() {
        let chain = ChainId([1, 2, 3, 4]);
        let level_round = LevelRound::new(Level::new(77).unwrap(), Round::new(3).unwrap());
        for curve in [
            Curve::Ed25519,
            Curve::Secp256k1,
            Curve::P256,
            Curve::Bls12_381,
        ] {
            for kind in [Kind::Block, Kind::Preattestation, Kind::Attestation] {
                let bytes = consensus(curve, kind, chain, level_round, 9);
                let decoded = SignableMessage::decode(curve, bytes.clone()).unwrap();
                let SignableMessage::Consensus(message) = decoded else {
                    panic!("{kind:?} for {curve} decoded as an operation");
                };
                assert_eq!(
                    (message.kind(), message.chain(), message.level_round()),
                    (kind, chain, level_round)
                );
                assert_ne!(bytes, consensus(curve, kind, chain, level_round, 10));
            }
        }
    }
}
