//! Checks that each key, chain, kind, level and round has at most one message and one signature.
//!
//! **Invariant:** it reads the level and round at the same offsets as octez-signer, and shares no
//! code with the decoder that it checks.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tezos::{PublicKeyHash, Signature};

/// Signing two different messages for the same slot is double signing.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Slot {
    key: PublicKeyHash,
    chain: [u8; 4],
    magic_byte: u8,
    level: u32,
    round: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Checker(Mutex<BTreeMap<Slot, (Vec<u8>, Signature)>>);

impl Checker {
    /// Adds a released signature.
    ///
    /// # Panics
    /// Panics if another message or signature was released for the same level and round.
    pub(crate) fn record(&self, key: PublicKeyHash, message: &[u8], signature: &Signature) {
        let slot = parse_slot(key, message);
        let mut released = self.0.lock().unwrap();
        let (first_message, first_signature) = &*released
            .entry(slot)
            .or_insert_with(|| (message.to_vec(), signature.clone()));

        assert_eq!(
            first_message.as_slice(),
            message,
            "P1: a second message was signed at {slot:?}"
        );
        assert_eq!(
            first_signature, signature,
            "P2: a second signature was released at {slot:?}"
        );
    }

    /// Returns the number of distinct slots that have been signed.
    pub(crate) fn signed_slots(&self) -> usize {
        self.0.lock().unwrap().len()
    }
}

fn parse_slot(key: PublicKeyHash, message: &[u8]) -> Slot {
    let bytes_at = |offset: usize| -> [u8; 4] { *message[offset..].first_chunk().unwrap() };
    let u32_at = |offset: usize| u32::from_be_bytes(bytes_at(offset));

    let magic_byte = message[0];
    let operation_tag = message.get(37);
    let (level, round) = match (magic_byte, operation_tag) {
        // A block's round is at the end of its fitness, whose length is at byte 83.
        (0x11, _) => (u32_at(5), u32_at(83 + usize::try_from(u32_at(83)).unwrap())),
        (0x12 | 0x13, Some(20 | 21 | 23)) => (u32_at(40), u32_at(44)),
        (0x12 | 0x13, Some(40 | 41)) => (u32_at(38), u32_at(42)),
        other => panic!("not a known consensus message: {other:?}"),
    };

    Slot {
        key,
        chain: bytes_at(1),
        magic_byte,
        level,
        round,
    }
}
