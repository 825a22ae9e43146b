//! Generates valid messages for the property tests. The encoders follow Octez's layouts, and share
//! no code with the decoder under test.

pub(crate) mod operations;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use tezos::{Ballot, Curve, OperationName};

use operations::operations;

/// A message, and the expected result of decoding it.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) curve: Curve,
    pub(crate) bytes: Vec<u8>,
    pub(crate) expected: Expected,
}

#[derive(Clone, Debug)]
pub(crate) enum Expected {
    Consensus {
        magic: u8,
        chain: [u8; 4],
        level: u32,
        round: u32,
        bls_mode: bool,
    },
    Operations {
        names: Vec<OperationName>,
        ballots: Vec<Option<Ballot>>,
        /// The offset at which each operation ends.
        ends: Vec<usize>,
    },
}

/// Generates a level or a round, often one of the bounds.
pub(crate) fn non_negative() -> impl Strategy<Value = u32> {
    const MAX: u32 = 2_147_483_647;
    prop_oneof![2 => Just(0), 1 => Just(MAX), 2 => 0..16_u32, 4 => 0..=MAX]
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

fn fitness_item(number: u32) -> Vec<u8> {
    sized(&number.to_be_bytes())
}

fn optional(bytes: Option<Vec<u8>>) -> Vec<u8> {
    match bytes {
        None => vec![0x00],
        Some(bytes) => [vec![0xff], bytes].concat(),
    }
}

pub(crate) fn any_curve() -> impl Strategy<Value = Curve> {
    proptest::sample::select(Curve::ALL)
}

fn ecdsa_or_ed25519() -> impl Strategy<Value = Curve> {
    proptest::sample::select(&[Curve::Ed25519, Curve::Secp256k1, Curve::P256][..])
}

prop_compose! {
    fn fitness(level: u32, round: u32)(
        locked in option::of(0..round.max(1)),
        predecessor_round in non_negative(),
    ) -> Vec<u8> {
        let locked = locked.filter(|_| round > 0);
        let items = [
            sized(&[2]),
            fitness_item(level),
            locked.map_or_else(|| sized(&[]), fitness_item),
            fitness_item(u32::MAX - predecessor_round),
            fitness_item(round),
        ];
        sized(&items.concat())
    }
}

prop_compose! {
    fn block_position()(level in non_negative(), round in non_negative())(
        fitness in fitness(level, round),
        payload_round in 0..=round,
        level in Just(level),
        round in Just(round),
    ) -> (u32, u32, Vec<u8>, u32) {
        (level, round, fitness, payload_round)
    }
}

prop_compose! {
    pub(crate) fn block()(
        curve in any_curve(),
        chain in any::<[u8; 4]>(),
        (level, round, fitness, payload_round) in block_position(),
        protocol_level in any::<u8>(),
        predecessor in any::<[u8; 32]>(),
        timestamp in any::<[u8; 8]>(),
        passes in any::<u8>(),
        hashes in any::<[[u8; 32]; 3]>(),
        proof_of_work in any::<[u8; 8]>(),
        nonce in option::of(any::<[u8; 32]>()),
        votes in any::<u8>(),
    ) -> Sample {
        let [operations, context, payload] = hashes;
        let bytes = [
            &[0x11][..],
            &chain,
            &level.to_be_bytes(),
            &[protocol_level],
            &predecessor,
            &timestamp,
            &[passes],
            &operations,
            &fitness,
            &context,
            &payload,
            &payload_round.to_be_bytes(),
            &proof_of_work,
            &optional(nonce.map(Vec::from)),
            &[votes],
        ]
        .concat();
        let expected = Expected::Consensus { magic: 0x11, chain, level, round, bls_mode: false };
        Sample { curve, bytes, expected }
    }
}

/// Generates a canonical bitset: six bits in the first byte, seven in the others, and no trailing
/// zero byte.
fn dal_bitset() -> impl Strategy<Value = Vec<u8>> {
    (0..64_u8, vec(0..128_u8, 0..120)).prop_map(|(first, rest)| {
        let mut groups = vec![first];
        groups.extend(rest);
        while groups.len() > 1 && groups.last() == Some(&0) {
            groups.pop();
        }

        let last = groups.len() - 1;
        for group in &mut groups[..last] {
            *group |= 0x80;
        }
        groups
    })
}

prop_compose! {
    pub(crate) fn consensus_operation()(
        (magic, tag) in proptest::sample::select(
            &[(0x12, 20), (0x13, 21), (0x13, 23), (0x12, 40), (0x13, 41)][..]
        ),
    )(
        magic in Just(magic),
        tag in Just(tag),
        curve in if tag < 40 { ecdsa_or_ed25519().boxed() } else { Just(Curve::Bls12_381).boxed() },
        chain in any::<[u8; 4]>(),
        branch in any::<[u8; 32]>(),
        committee_slot in any::<u16>(),
        level in non_negative(),
        round in non_negative(),
        payload_hash in any::<[u8; 32]>(),
        dal in dal_bitset(),
    ) -> Sample {
        let bls_mode = tag >= 40;
        let committee_slot = committee_slot.to_be_bytes();
        let bytes = [
            &[magic][..],
            &chain,
            &branch,
            &[tag],
            if bls_mode { &[] } else { &committee_slot },
            &level.to_be_bytes(),
            &round.to_be_bytes(),
            &payload_hash,
            if tag == 23 { &dal } else { &[] },
        ]
        .concat();
        let expected = Expected::Consensus { magic, chain, level, round, bls_mode };
        Sample { curve, bytes, expected }
    }
}

/// Generates any valid message.
pub(crate) fn any_message() -> impl Strategy<Value = Sample> {
    prop_oneof![block(), consensus_operation(), operations()]
}
