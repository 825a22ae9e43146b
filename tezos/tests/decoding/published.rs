//! Tests that every published message of the known protocols is decoded, or refused for the right
//! reason.

use std::collections::BTreeSet;

use tezos::message::{DecodeError, Preattestation, SignableMessage};
use tezos::{ChainId, Curve, Kind, OperationName, PublicKeyHash};

use crate::vectors::{self, bytes, number, text};

fn signers(tag: u8) -> &'static [Curve] {
    match tag {
        40 | 41 => &[Curve::Bls12_381],
        20 | 21 | 23 => &[Curve::Ed25519, Curve::Secp256k1, Curve::P256],
        _ => Curve::ALL,
    }
}

#[test]
fn every_published_consensus_message_is_decoded() {
    let parsed = vectors::octez("sign")
        .into_iter()
        .filter(|entry| !entry["parsed"].is_null());
    let (mut seen, mut rebuilt) = (0, BTreeSet::new());
    for mut entry in vectors::octez("parse").into_iter().chain(parsed) {
        if !entry["parsed"].is_null() {
            entry["expect"] = entry["parsed"].clone();
        }
        let (message, expect) = (bytes(&entry, "message_hex"), &entry["expect"]);
        let tag = expect["tag"]
            .as_u64()
            .map_or(0, |tag| u8::try_from(tag).unwrap());
        assert_eq!(
            message.len(),
            usize::try_from(number(expect, "total_len")).unwrap()
        );
        for curve in Curve::ALL {
            let decoded = SignableMessage::decode(*curve, message.clone());
            if !signers(tag).contains(curve) {
                assert!(
                    matches!(decoded, Err(DecodeError::ConsensusCurve { .. })),
                    "{decoded:?}"
                );
                continue;
            }
            let Ok(SignableMessage::Consensus(consensus)) = decoded else {
                panic!("{decoded:?}")
            };
            assert_eq!(
                consensus.chain(),
                text(expect, "chain_id").parse::<ChainId>().unwrap()
            );
            assert_eq!(consensus.level_round().level.get(), number(expect, "level"));
            assert_eq!(consensus.level_round().round.get(), number(expect, "round"));
            assert_eq!(consensus.bls_mode(), tag >= 40);
            seen += 1;
            if consensus.kind() == Kind::Preattestation {
                let fields = Preattestation {
                    branch: text(expect, "branch"),
                    slot: expect["slot"]
                        .as_u64()
                        .map_or(9, |slot| slot.try_into().unwrap()),
                    level_round: consensus.level_round(),
                    payload_hash: text(expect, "payload_hash"),
                };
                assert_eq!(fields.message(*curve, consensus.chain()), Some(consensus));
                rebuilt.insert(tag);
            }
        }
    }
    assert!(seen >= 21 + 3 * 10, "{seen}");
    assert_eq!(rebuilt, [20, 40].into());
}

/// The expected result for an operation of protocol 025 after the magic byte 0x03.
enum Expected {
    Named(OperationName),
    Refused(u8, &'static str),
}

fn expected(sample: &str) -> Expected {
    use Expected::{Named, Refused};
    match sample {
        "reveal" => Named(OperationName::Reveal),
        "seed-nonce-revelation" => Named(OperationName::SeedNonceRevelation),
        "transaction-to-implicit" => Named(OperationName::Transaction),
        "update-companion-key" => Named(OperationName::UpdateCompanionKey),
        "updated-consensus-key" => Named(OperationName::UpdateConsensusKey),
        "delegation-withdrawal" => Named(OperationName::Delegation),
        "activate-account" => Refused(4, "activate_account"),
        "attestations-aggregate" => Refused(31, "attestations_aggregate"),
        "preattestation-aggregate" => Refused(30, "preattestations_aggregate"),
        "dal-entrapment-evidence" => Refused(24, "dal_entrapment_evidence"),
        "double-baking-evidence" => Refused(3, "double_baking_evidence"),
        "origination" => Refused(109, "origination"),
        "preaatestation" => Refused(20, "a preattestation without its magic byte 0x12"),
        "double-attestation-aggregate-evidence"
        | "double-attestation-evidence"
        | "double-consensus-operation-evidence"
        | "double-preattestation-aggregate-evidence"
        | "double-preattestation-evidence" => Refused(2, "double_consensus_operation_evidence"),
        other => panic!("{other} has no expectation here"),
    }
}

#[test]
fn every_sample_operation_of_octez_is_named_or_refused() {
    let mut named = 0;
    for entry in vectors::octez("unsigned_encoding") {
        let Some(sample) = text(&entry, "name").strip_prefix("operation.unsigned-") else {
            continue;
        };
        let message = [vec![0x03], bytes(&entry, "hex")].concat();
        let decoded = SignableMessage::decode(Curve::Ed25519, message);
        match expected(sample) {
            Expected::Named(name) => {
                let Ok(decoded) = decoded else {
                    panic!("{sample}: {decoded:?}")
                };
                let SignableMessage::Operation(operation) = decoded else {
                    panic!("{sample}")
                };
                let names: Vec<_> = operation.contents().iter().map(|one| one.name()).collect();
                assert_eq!(names, [name], "{sample}");
                named += 1;
            }
            Expected::Refused(tag, name) => {
                let refusal = DecodeError::OperationRefused { tag, name };
                assert_eq!(decoded, Err(refusal), "{sample}");
            }
        }
    }
    assert_eq!(named, 6);
}

#[test]
fn emmy_blocks_are_refused() {
    let mut seen = 0;
    for entry in vectors::octez("unsigned_encoding") {
        let magic = match text(&entry, "name") {
            "block_header" | "block_header.unsigned" => 0x11,
            "operation.bls_mode_unsigned_attestation" => 0x13,
            _ => continue,
        };
        let message = [
            vec![magic],
            ChainId::MAINNET.0.to_vec(),
            bytes(&entry, "hex"),
        ]
        .concat();
        let decoded = SignableMessage::decode(Curve::Bls12_381, message);
        if magic == 0x13 {
            decoded.unwrap();
        } else {
            assert_eq!(
                decoded.unwrap_err().to_string(),
                "the fitness is not that of 023 Seoul, 024 Tallinn and 025 Ushuaia: its length at \
                 byte 83 is 17, not 33 or 37"
            );
        }
        seen += 1;
    }
    assert_eq!(seen, 3);
}

#[test]
fn a_socket_frame_of_octez_has_a_message_and_a_key_hash() {
    for entry in vectors::octez("socket") {
        let frame = bytes(&entry, "frame_hex");
        // Two bytes of length, the tag of the request, a version tag, the hash, the signature
        // version, and four bytes of length.
        let hash: [u8; 21] = frame[4..25].try_into().unwrap();
        let hash = PublicKeyHash::from_bytes(&hash).unwrap();
        assert_eq!(hash.to_string(), "tz4EECtMxAuJ9UDLaiMZH7G1GCFYUWsj8HZn");
        assert_eq!(hash.to_bytes(), frame[4..25]);
        let decoded = SignableMessage::decode(hash.curve(), frame[30..].to_vec()).unwrap();
        assert!(matches!(decoded, SignableMessage::Consensus(operation) if operation.bls_mode()));
    }
}
