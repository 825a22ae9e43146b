//! Generates generic operations of every kind.

use std::sync::LazyLock;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::Value;
use tezos::{Ballot, OperationName};

use super::{Expected, Sample, any_curve, non_negative, optional, sized};
use crate::cases;

#[derive(Debug)]
struct EncodedOperation {
    bytes: Vec<u8>,
    name: OperationName,
    ballot: Option<Ballot>,
}

impl EncodedOperation {
    fn new(bytes: Vec<u8>, name: OperationName) -> Self {
        Self {
            bytes,
            name,
            ballot: None,
        }
    }
}

/// A manager operation without the fee, counter and limits, which go between `source` and `body`.
#[derive(Debug)]
struct ManagerFields {
    tag: u8,
    source: Vec<u8>,
    body: Vec<u8>,
    name: OperationName,
}

fn key_hash() -> impl Strategy<Value = Vec<u8>> {
    (0..4_u8, any::<[u8; 20]>()).prop_map(|(tag, hash)| [&[tag][..], &hash].concat())
}

/// Encodes a variable-length integer, with seven bits per byte.
fn natural(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value > 127 {
        bytes.push(u8::try_from(value % 128).unwrap() + 128);
        value /= 128;
    }
    bytes.push(u8::try_from(value).unwrap());
    bytes
}

fn any_natural() -> impl Strategy<Value = Vec<u8>> {
    const MAX: u64 = 9_223_372_036_854_775_807;
    prop_oneof![Just(0), Just(MAX), 0..1000_u64, 0..=MAX].prop_map(natural)
}

/// Picks a tagged public key from the test vectors, because generating keys is slow.
fn public_key() -> impl Strategy<Value = Vec<u8>> {
    static KEYS: LazyLock<Vec<Value>> = LazyLock::new(|| cases::group("keys"));
    proptest::sample::select(KEYS.as_slice()).prop_map(|entry| {
        let key = cases::text(&entry, "public_key");
        let tag = ["ed", "sp", "p2", "BL"]
            .iter()
            .position(|start| key.starts_with(start));
        let tag = u8::try_from(tag.unwrap()).unwrap();
        [vec![tag], cases::from_base58(4, key)].concat()
    })
}

fn entrypoint() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        (0..10_u8).prop_map(|tag| vec![tag]),
        vec(b'A'..=b'Z', 0..=31)
            .prop_map(|name| { [vec![255, u8::try_from(name.len()).unwrap()], name].concat() }),
    ]
}

fn transaction() -> impl Strategy<Value = ManagerFields> {
    (
        key_hash(),
        any_natural(),
        prop_oneof![
            Just(None),
            key_hash().prop_map(|hash| Some([vec![0], hash].concat())),
            any::<[u8; 20]>().prop_map(|hash| Some([&[1][..], &hash, &[0]].concat())),
        ],
        option::of((entrypoint(), vec(any::<u8>(), 0..40))),
    )
        .prop_map(|(source, amount, destination, parameters)| {
            let own_account = [vec![0], source.clone()].concat();
            let is_to_self = destination
                .as_ref()
                .is_none_or(|other| *other == own_account);
            let name = match &parameters {
                Some((entrypoint, _)) if is_to_self => match entrypoint[..] {
                    [6] => OperationName::Stake,
                    [7] => OperationName::Unstake,
                    [8] => OperationName::FinalizeUnstake,
                    [9] => OperationName::SetDelegateParameters,
                    _ => OperationName::Transaction,
                },
                _ => OperationName::Transaction,
            };

            let parameters =
                parameters.map(|(entrypoint, argument)| [entrypoint, sized(&argument)].concat());
            let body = [
                amount,
                destination.unwrap_or(own_account),
                optional(parameters),
            ]
            .concat();
            ManagerFields {
                tag: 108,
                source,
                body,
                name,
            }
        })
}

fn manager_operation() -> impl Strategy<Value = EncodedOperation> {
    let with_key = |tag, name| {
        (key_hash(), public_key(), option::of(vec(any::<u8>(), 96))).prop_map(
            move |(source, key, proof)| {
                let proof = optional(proof.map(|proof| sized(&proof)));
                ManagerFields {
                    tag,
                    source,
                    body: [key, proof].concat(),
                    name,
                }
            },
        )
    };
    let fields = prop_oneof![
        3 => transaction(),
        1 => with_key(107, OperationName::Reveal),
        1 => with_key(114, OperationName::UpdateConsensusKey),
        1 => with_key(115, OperationName::UpdateCompanionKey),
        1 => (key_hash(), option::of(key_hash())).prop_map(|(source, delegate)| ManagerFields {
            tag: 110,
            source,
            body: optional(delegate),
            name: OperationName::Delegation,
        }),
        1 => (key_hash(), option::of(any_natural())).prop_map(|(source, limit)| ManagerFields {
            tag: 112,
            source,
            body: optional(limit),
            name: OperationName::SetDepositsLimit,
        }),
    ];

    (fields, vec(any_natural(), 4)).prop_map(|(fields, fee_and_limits)| {
        let bytes = [
            vec![fields.tag],
            fields.source,
            fee_and_limits.concat(),
            fields.body,
        ]
        .concat();
        EncodedOperation::new(bytes, fields.name)
    })
}

fn standalone_operation() -> impl Strategy<Value = EncodedOperation> {
    let ballots = [(0, Ballot::Yay), (1, Ballot::Nay), (2, Ballot::Pass)];
    prop_oneof![
        (non_negative(), any::<[u8; 32]>()).prop_map(|(level, nonce)| {
            let bytes = [&[1][..], &level.to_be_bytes(), &nonce].concat();
            EncodedOperation::new(bytes, OperationName::SeedNonceRevelation)
        }),
        (key_hash(), non_negative(), vec(any::<[u8; 32]>(), 0..4)).prop_map(
            |(source, period, hashes)| {
                let hashes = sized(&hashes.concat());
                let bytes = [&[5][..], &source, &period.to_be_bytes(), &hashes].concat();
                EncodedOperation::new(bytes, OperationName::Proposals)
            }
        ),
        (key_hash(), non_negative(), any::<[u8; 32]>(), 0..3_usize).prop_map(
            move |(source, period, proposal, ballot)| {
                let (code, ballot) = ballots[ballot];
                let bytes = [&[6][..], &source, &period.to_be_bytes(), &proposal, &[code]].concat();
                EncodedOperation {
                    bytes,
                    name: OperationName::Ballot,
                    ballot: Some(ballot),
                }
            }
        ),
        vec(any::<u8>(), 200).prop_map(|solution| {
            EncodedOperation::new([vec![8], solution].concat(), OperationName::VdfRevelation)
        }),
        vec(key_hash(), 3).prop_map(|hashes| {
            EncodedOperation::new(
                [vec![9], hashes.concat()].concat(),
                OperationName::DrainDelegate,
            )
        }),
        vec(any::<u8>(), 0..40).prop_map(|bytes| {
            EncodedOperation::new(
                [vec![17], sized(&bytes)].concat(),
                OperationName::FailingNoop,
            )
        }),
    ]
}

prop_compose! {
    pub(crate) fn operations()(
        curve in any_curve(),
        branch in any::<[u8; 32]>(),
        list in prop_oneof![
            standalone_operation().prop_map(|operation| vec![operation]),
            manager_operation().prop_map(|operation| vec![operation]),
            vec(manager_operation(), 2..4),
        ],
    ) -> Sample {
        let mut bytes = [&[0x03][..], &branch].concat();
        let mut ends = Vec::new();
        for operation in &list {
            bytes.extend(&operation.bytes);
            ends.push(bytes.len());
        }

        let names = list.iter().map(|operation| operation.name).collect();
        let ballots = list.iter().map(|operation| operation.ballot).collect();
        Sample { curve, bytes, expected: Expected::Operations { names, ballots, ends } }
    }
}
