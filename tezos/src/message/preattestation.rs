//! Reconstructs the signed bytes of a preattestation from the JSON that octez-node returns, so that
//! the chain monitor can verify its signature and compare it with the watermark.

use super::consensus_operation::{BLS_PREATTESTATION, PREATTESTATION};
use super::signable::{ConsensusMessage, PREATTESTATION_MAGIC, SignableMessage};
use crate::{ChainId, Curve, LevelRound, base58};

/// The prefixes of a block hash, `B...`, and of a payload hash, `vh...`.
const BLOCK_HASH_PREFIX: &[u8] = &[0x01, 0x34];
const PAYLOAD_HASH_PREFIX: &[u8] = &[0x01, 0x6a, 0xf2];

/// The fields of a preattestation, as reported by octez-node.
#[derive(Clone, Copy, Debug)]
pub struct Preattestation<'a> {
    /// The hash of the block that the operation is based on.
    pub branch: &'a str,
    /// The first slot of the baker in the committee. A tz4 key does not sign it.
    pub slot: u16,
    /// The level and round being voted on.
    pub level_round: LevelRound,
    /// The hash of the block payload being voted for.
    pub payload_hash: &'a str,
}

impl Preattestation<'_> {
    /// Returns the message that a key of `curve` signs on `chain`, or `None` if a hash is invalid.
    pub fn message(&self, curve: Curve, chain: ChainId) -> Option<ConsensusMessage> {
        let mut bytes = vec![PREATTESTATION_MAGIC];
        bytes.extend(chain.as_bytes());
        bytes.extend(decode_hash(BLOCK_HASH_PREFIX, self.branch)?);
        if curve == Curve::Bls12_381 {
            bytes.push(BLS_PREATTESTATION);
        } else {
            bytes.push(PREATTESTATION);
            bytes.extend(self.slot.to_be_bytes());
        }
        bytes.extend(self.level_round.level.get().to_be_bytes());
        bytes.extend(self.level_round.round.get().to_be_bytes());
        bytes.extend(decode_hash(PAYLOAD_HASH_PREFIX, self.payload_hash)?);

        match SignableMessage::decode(curve, bytes).ok()? {
            SignableMessage::Consensus(message) => Some(message),
            SignableMessage::Operation(_) => None,
        }
    }
}

fn decode_hash(prefix: &[u8], text: &str) -> Option<[u8; 32]> {
    let decoded = base58::decode("hash", text).ok()?;
    decoded.strip_prefix(prefix)?.try_into().ok()
}
