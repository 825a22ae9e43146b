//! Tests the decoder against messages forged by Taquito or captured from public chains.

use std::collections::BTreeSet;

use serde_json::Value;
use tezos::message::{
    DecodeError, Preattestation, SignableMessage, is_known_protocol, needs_registration_proof,
};
use tezos::{Ballot, ChainId, Curve, Kind, OperationName, PublicKeyHash};

use crate::cases::{self, bytes, number, text};

/// Returns the curves that can sign a message with this tag, and how errors refer to them.
fn signers(tag: u8) -> (&'static [Curve], &'static str) {
    match tag {
        40 | 41 => (&[Curve::Bls12_381], "tz4"),
        20 | 21 | 23 => (
            &[Curve::Ed25519, Curve::Secp256k1, Curve::P256],
            "tz1, tz2 and tz3",
        ),
        _ => (Curve::ALL, "all"),
    }
}

fn tag(entry: &Value) -> u8 {
    entry["tag"]
        .as_u64()
        .map_or(0, |tag| tag.try_into().unwrap())
}

#[test]
fn every_consensus_message_is_decoded() {
    let mut tags = BTreeSet::new();
    let mut block_lengths = BTreeSet::new();
    let mut rebuilt = BTreeSet::new();

    for entry in cases::group("consensus") {
        let message = bytes(&entry, "message_hex");
        let tag = tag(&entry);
        for curve in signers(tag).0 {
            let decoded = SignableMessage::decode(*curve, message.clone());
            let Ok(SignableMessage::Consensus(consensus)) = decoded else {
                panic!("{entry}: {decoded:?}")
            };

            let kind: Kind = text(&entry, "kind").parse().unwrap();
            let chain: ChainId = text(&entry, "chain").parse().unwrap();
            assert_eq!((consensus.kind(), consensus.chain()), (kind, chain));
            assert_eq!(consensus.level_round().level.get(), number(&entry, "level"));
            assert_eq!(consensus.level_round().round.get(), number(&entry, "round"));
            assert_eq!(consensus.bls_mode(), tag >= 40);

            if kind == Kind::Block {
                block_lengths.insert(message.len());
            } else {
                tags.insert(tag);
            }

            if kind == Kind::Preattestation {
                let fields = Preattestation {
                    branch: text(&entry, "branch"),
                    slot: entry["slot"]
                        .as_u64()
                        .map_or(9, |slot| slot.try_into().unwrap()),
                    level_round: consensus.level_round(),
                    payload_hash: text(&entry, "payload_hash"),
                };
                assert_eq!(fields.message(*curve, chain), Some(consensus));
                rebuilt.insert(tag);
            }
        }
    }

    assert_eq!(tags, [20, 21, 23, 40, 41].into());
    assert_eq!(block_lengths, [198, 202, 230, 234].into());
    assert_eq!(rebuilt, [20, 40].into());
}

#[test]
fn a_consensus_layout_must_match_the_keys_curve() {
    for entry in cases::group("consensus") {
        let tag = tag(&entry);
        let (curves, signers) = signers(tag);
        for &curve in Curve::ALL.iter().filter(|curve| !curves.contains(curve)) {
            assert_eq!(
                SignableMessage::decode(curve, bytes(&entry, "message_hex")),
                Err(DecodeError::ConsensusCurve {
                    tag,
                    signers,
                    curve
                })
            );
        }
    }
}

#[test]
fn operations_forged_by_taquito_are_identified() {
    let mut unseen = OperationName::ALL.to_vec();
    for entry in cases::group("operations") {
        let decoded = SignableMessage::decode(Curve::Ed25519, bytes(&entry, "message_hex"));
        let Ok(SignableMessage::Operation(operation)) = decoded else {
            panic!("{entry}: {decoded:?}")
        };
        let [content] = operation.contents() else {
            panic!("{entry}: {operation:?}")
        };

        let name: OperationName = text(&entry, "name").parse().unwrap();
        let ballot: Option<Ballot> = entry["ballot"]
            .as_str()
            .map(|ballot| ballot.parse().unwrap());
        assert_eq!(
            (content.name(), content.ballot()),
            (name, ballot),
            "{entry}"
        );
        unseen.retain(|other| *other != name);
    }

    // Taquito can't forge this operation.
    assert_eq!(unseen, [OperationName::VdfRevelation]);
}

#[test]
fn other_operations_are_refused_with_their_name() {
    for entry in cases::group("refused_operations") {
        let decoded = SignableMessage::decode(Curve::Ed25519, bytes(&entry, "message_hex"));
        let Err(DecodeError::OperationRefused { tag: found, name }) = decoded else {
            panic!("{entry}: {decoded:?}")
        };
        assert_eq!((found, name), (tag(&entry), text(&entry, "refused")));
    }
}

#[test]
fn a_ballot_cannot_hide_a_refused_operation() {
    let operations = cases::group("operations");
    let ballot = operations.iter().find(|entry| entry["name"] == "ballot");
    let message = [bytes(ballot.unwrap(), "message_hex"), vec![7]].concat();
    assert_eq!(
        SignableMessage::decode(Curve::Secp256k1, message),
        Err(DecodeError::OperationRefused {
            tag: 7,
            name: "double_preattestation_evidence (before 023)"
        })
    );
}

#[test]
fn emmy_blocks_are_refused() {
    for entry in cases::group("emmy_blocks") {
        let decoded = SignableMessage::decode(Curve::Bls12_381, bytes(&entry, "message_hex"));
        assert_eq!(
            decoded.unwrap_err().to_string(),
            "the fitness does not match protocols 023 (Seoul) to 027 (Vienna): its length at \
             byte 83 is 17, not 33 or 37"
        );
    }
}

#[test]
fn a_block_after_the_magic_byte_of_operations_is_refused() {
    let mut message = bytes(&cases::group("emmy_blocks")[0], "message_hex");
    message[0] = 0x03;
    // This byte of the predecessor is not the tag of any operation.
    let tag = message[33];
    assert_eq!(
        SignableMessage::decode(Curve::Ed25519, message),
        Err(DecodeError::OperationUnknown { tag })
    );
}

#[test]
fn a_socket_frame_of_octez_has_a_message_and_a_key_hash() {
    for entry in cases::group("socket_frames") {
        let frame = bytes(&entry, "frame_hex");
        // The frame starts with its length (2 bytes), a request tag, a version tag, the key hash
        // (21 bytes), the signature version and the message's length (4 bytes).
        let hash: [u8; 21] = frame[4..25].try_into().unwrap();
        let hash = PublicKeyHash::from_bytes(&hash).unwrap();
        assert_eq!(hash.to_string(), text(&entry, "public_key_hash"));
        assert_eq!(hash.to_bytes(), frame[4..25]);

        let decoded = SignableMessage::decode(hash.curve(), frame[30..].to_vec()).unwrap();
        std::assert_matches!(decoded, SignableMessage::Consensus(operation) if operation.bls_mode());
    }
}

#[test]
fn only_unrecognized_messages_suggest_an_upgrade() {
    let suggests_upgrade = |bytes: &[u8]| {
        SignableMessage::decode(Curve::Ed25519, bytes.to_vec())
            .unwrap_err()
            .may_need_newer_protocol()
    };

    // An unknown magic byte, and a block with an unknown layout.
    assert!(suggests_upgrade(&[0x14]));
    assert!(suggests_upgrade(&[0x11, 0]));

    assert!(!suggests_upgrade(&[]));
    for refused_magic in [0x01, 0x02, 0x04, 0x05] {
        assert!(!suggests_upgrade(&[refused_magic]), "{refused_magic}");
    }
}

#[test]
fn a_protocol_is_known_only_by_its_full_hash() {
    assert!(is_known_protocol(
        "PtTALLiNtPec7mE7yY4m3k26J8Qukef3E3ehzhfXgFZKGtDdAXu"
    ));
    assert!(!is_known_protocol("PtTALLiN"));
    assert!(!is_known_protocol(
        "ProtoALphaALphaALphaALphaALphaALphaALphaALphaDdp3zK"
    ));
}

#[test]
fn only_protocols_023_to_026_register_keys_with_the_plain_proof() {
    for hash in [
        "PtSeouLouXkxhg39oWzjxDWaCydNfR3RxCUrNe4Q9Ro8BTehcbh",
        "PtTALLiNtPec7mE7yY4m3k26J8Qukef3E3ehzhfXgFZKGtDdAXu",
        "PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY",
        "PtUSHuaiA2pg9vB3Lruk6qkuvu55J41qxECxUuNRXj3HDFmykQy",
    ] {
        assert!(is_known_protocol(hash), "{hash}");
        assert!(!needs_registration_proof(hash), "{hash}");
    }

    let vienna = "PtViennaBpBo7SqMhW2PbXBeBDnKS4QyyaBb3pQNkAx86WL8Ezc";
    let unknown = "ProtoALphaALphaALphaALphaALphaALphaALphaALphaDdp3zK";
    assert!(is_known_protocol(vienna));
    assert!(needs_registration_proof(vienna) && needs_registration_proof(unknown));
}
