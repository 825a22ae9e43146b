//! Generates generic operations of every kind.

use std::sync::LazyLock;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::Value;
use tezos::{Ballot, OperationName};

use super::{Expected, Sample, any_curve, non_negative, optional, sized};
use crate::cases;

/// One operation: its bytes and its kind.
type EncodedOperation = (Vec<u8>, OperationName, Option<Ballot>);

fn key_hash() -> impl Strategy<Value = Vec<u8>> {
    (0..4_u8, any::<[u8; 20]>()).prop_map(|(tag, hash)| [&[tag][..], &hash].concat())
}

/// Returns a natural number below 2^63 in seven bits per byte.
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

/// Public keys of the four curves with their tag. They are slow to make, so they are from the cases.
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

fn transaction() -> impl Strategy<Value = (u8, Vec<u8>, Vec<u8>, OperationName)> {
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
            (108, source, body, name)
        })
}

fn manager_operation() -> impl Strategy<Value = EncodedOperation> {
    let with_key = |tag, name| {
        (key_hash(), public_key(), option::of(vec(any::<u8>(), 96))).prop_map(
            move |(source, key, proof)| {
                let proof = optional(proof.map(|proof| sized(&proof)));
                (tag, source, [key, proof].concat(), name)
            },
        )
    };
    let body = prop_oneof![
        3 => transaction(),
        1 => with_key(107, OperationName::Reveal),
        1 => with_key(114, OperationName::UpdateConsensusKey),
        1 => with_key(115, OperationName::UpdateCompanionKey),
        1 => (key_hash(), option::of(key_hash())).prop_map(|(source, delegate)| {
            (110, source, optional(delegate), OperationName::Delegation)
        }),
        1 => (key_hash(), option::of(any_natural())).prop_map(|(source, limit)| {
            (112, source, optional(limit), OperationName::SetDepositsLimit)
        }),
    ];
    (body, vec(any_natural(), 4)).prop_map(|((tag, source, body, name), numbers)| {
        (
            [vec![tag], source, numbers.concat(), body].concat(),
            name,
            None,
        )
    })
}

fn standalone_operation() -> impl Strategy<Value = EncodedOperation> {
    let ballots = [(0, Ballot::Yay), (1, Ballot::Nay), (2, Ballot::Pass)];
    prop_oneof![
        (non_negative(), any::<[u8; 32]>()).prop_map(|(level, nonce)| {
            let bytes = [&[1][..], &level.to_be_bytes(), &nonce].concat();
            (bytes, OperationName::SeedNonceRevelation, None)
        }),
        (key_hash(), non_negative(), vec(any::<[u8; 32]>(), 0..4)).prop_map(
            |(source, period, hashes)| {
                let hashes = sized(&hashes.concat());
                let bytes = [&[5][..], &source, &period.to_be_bytes(), &hashes].concat();
                (bytes, OperationName::Proposals, None)
            }
        ),
        (key_hash(), non_negative(), any::<[u8; 32]>(), 0..3_usize).prop_map(
            move |(source, period, proposal, ballot)| {
                let (code, ballot) = ballots[ballot];
                let bytes = [&[6][..], &source, &period.to_be_bytes(), &proposal, &[code]].concat();
                (bytes, OperationName::Ballot, Some(ballot))
            }
        ),
        vec(any::<u8>(), 200).prop_map(|solution| {
            (
                [vec![8], solution].concat(),
                OperationName::VdfRevelation,
                None,
            )
        }),
        vec(key_hash(), 3).prop_map(|hashes| {
            (
                [vec![9], hashes.concat()].concat(),
                OperationName::DrainDelegate,
                None,
            )
        }),
        vec(any::<u8>(), 0..40).prop_map(|bytes| {
            (
                [vec![17], sized(&bytes)].concat(),
                OperationName::FailingNoop,
                None,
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
        for (content, _, _) in &list {
            bytes.extend(content);
            ends.push(bytes.len());
        }
        let names = list.iter().map(|(_, name, _)| *name).collect();
        let ballots = list.iter().map(|(_, _, ballot)| *ballot).collect();
        Sample { curve, bytes, expected: Expected::Operations { names, ballots, ends } }
    }
}
