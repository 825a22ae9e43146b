//! Corrupts one field of a valid consensus message at a time, and checks that the error names it.

use serde_json::{Value, json};
use tezos::Curve;
use tezos::message::{DecodeError, PROTOCOLS, SignableMessage};

use crate::cases::{self, bytes};

/// Returns the first test vector with the given kind and locked round.
fn valid_message(kind: &str, locked: &Value) -> Vec<u8> {
    let entries = cases::group("consensus");
    let entry = entries
        .iter()
        .find(|entry| entry["kind"] == kind && entry["locked_round"] == *locked);
    bytes(entry.unwrap(), "message_hex")
}

/// Returns a block at level 7, round 5, that is locked in round 2.
fn locked_block() -> Vec<u8> {
    valid_message("block", &json!(2))
}

fn attestation() -> Vec<u8> {
    valid_message("attestation", &Value::Null)
}

fn altered(
    mut message: Vec<u8>,
    offset: usize,
    change: &[u8],
) -> Result<SignableMessage, DecodeError> {
    message[offset..offset + change.len()].copy_from_slice(change);
    SignableMessage::decode(Curve::Ed25519, message)
}

/// The position of a change, the new bytes, and the expected reason for the refusal.
type Change<'a> = (usize, &'a [u8], &'a str);

fn assert_refused(message: &[u8], changes: &[Change<'_>]) {
    SignableMessage::decode(Curve::Ed25519, message.to_vec()).unwrap();
    for (offset, change, expected) in changes {
        let refused = altered(message.to_vec(), *offset, change).unwrap_err();
        let expected = expected.replace("{protocols}", PROTOCOLS);
        assert_eq!(refused.to_string(), expected, "byte {offset}");
    }
}

#[test]
fn a_fitness_error_names_the_invalid_field() {
    const HEAD: &str = "the fitness does not match {protocols}: its ";
    for (offset, change, part) in [
        (
            83,
            &[0, 0, 0, 38][..],
            "length at byte 83 is 38, not 33 or 37",
        ),
        (87, &[0, 0, 0, 2], "version length at byte 87 is 2, not 1"),
        (91, &[1], "version at byte 91 is 1, not 2"),
        (91, &[3], "version at byte 91 is 3, not 2"),
        (92, &[0, 0, 0, 8], "level length at byte 92 is 8, not 4"),
        (
            100,
            &[0, 0, 0, 0],
            "locked round length at byte 100 is 0, not 4",
        ),
        (
            108,
            &[0, 0, 0, 5],
            "predecessor round length at byte 108 is 5, not 4",
        ),
        (116, &[0, 0, 0, 5], "round length at byte 116 is 5, not 4"),
    ] {
        assert_refused(
            &locked_block(),
            &[(offset, change, &format!("{HEAD}{part}"))],
        );
    }
}

#[test]
fn impossible_levels_and_rounds_are_refused_r35() {
    assert_refused(
        &locked_block(),
        &[
            (5, &[0x80, 0, 0, 7], "the level at byte 5 is negative"),
            (
                5,
                &[0, 0, 0, 8],
                "the header has level 8, but its fitness has level 7",
            ),
            (
                96,
                &[0, 0, 0, 8],
                "the header has level 7, but its fitness has level 8",
            ),
            (
                96,
                &[0x80, 0, 0, 7],
                "the fitness level at byte 96 is negative",
            ),
            (104, &[0xff; 4], "the locked round at byte 104 is negative"),
            (
                104,
                &[0, 0, 0, 6],
                "the locked round 6 is not below the round 5",
            ),
            (
                104,
                &[0, 0, 0, 5],
                "the locked round 5 is not below the round 5",
            ),
            (
                112,
                &[0; 4],
                "the predecessor round at byte 112 must be encoded as a negative number",
            ),
            (120, &[0x80, 0, 0, 5], "the round at byte 120 is negative"),
        ],
    );
}

#[test]
fn the_round_of_a_block_is_that_of_its_fitness() {
    let SignableMessage::Consensus(block) = altered(locked_block(), 188, &[0; 4]).unwrap() else {
        panic!()
    };
    assert_eq!(block.level_round().round.get(), 5);
}

#[test]
fn the_protocol_data_of_a_block_has_a_size_limit() {
    let decode_with_data = |length: usize| {
        let mut block = locked_block();
        block.resize(156 + length, 0);
        SignableMessage::decode(Curve::Ed25519, block)
    };

    decode_with_data(4096).unwrap();
    assert_eq!(
        decode_with_data(4097).unwrap_err().to_string(),
        "the protocol data at byte 156 is longer than 4096 bytes"
    );
}

#[test]
fn attestations_with_a_wrong_tag_or_key_are_refused_r35() {
    let no_such = "tag in {protocols}";
    assert_refused(
        &attestation(),
        &[
            (
                0,
                &[0x12],
                &format!("tag 21 is not a valid preattestation {no_such}"),
            ),
            (
                37,
                &[20],
                &format!("tag 20 is not a valid attestation {no_such}"),
            ),
            (
                37,
                &[22],
                &format!("tag 22 is not a valid attestation {no_such}"),
            ),
            (
                37,
                &[0],
                &format!("tag 0 is not a valid attestation {no_such}"),
            ),
            (
                37,
                &[40],
                &format!("tag 40 is not a valid attestation {no_such}"),
            ),
            (37, &[41], "tag 41 is for tz4 keys, but this key is ed25519"),
            (
                37,
                &[23],
                "the message is truncated in the DAL bitset at byte 80: 1 byte(s) missing",
            ),
            (40, &[0x80], "the level at byte 40 is negative"),
            (44, &[0xff], "the round at byte 44 is negative"),
        ],
    );

    for bound in [[0; 4], [0x7f, 0xff, 0xff, 0xff]] {
        altered(attestation(), 40, &bound).unwrap();
        altered(attestation(), 44, &bound).unwrap();
    }
}

#[test]
fn a_dal_bitset_must_be_canonical() {
    let decode_with_bitset = |dal: &[u8]| {
        let mut message = attestation();
        message[37] = 23;
        message.extend(dal);
        SignableMessage::decode(Curve::Ed25519, message)
    };

    for good in [
        &[0x00][..],
        &[0x3f],
        &[0x80, 0x01],
        &[0xbf, 0xff, 0x7f],
        &[0x80, 0x80, 0x20],
    ] {
        decode_with_bitset(good).unwrap();
    }

    // Overlong encodings of 0 and 1, followed by -0 and -1.
    for bad in [
        &[0x80, 0x00][..],
        &[0x81, 0x00],
        &[0x81, 0x80, 0x00],
        &[0x40],
        &[0x41],
    ] {
        assert_eq!(
            decode_with_bitset(bad).unwrap_err().to_string(),
            "the DAL bitset at byte 80 is not a natural number in its shortest form"
        );
    }
    assert_eq!(
        decode_with_bitset(&[0x80]).unwrap_err().to_string(),
        "the message is truncated in the DAL bitset at byte 81: 1 byte(s) missing"
    );
    assert_eq!(
        decode_with_bitset(&[0x01, 0x00]).unwrap_err().to_string(),
        "the message should end at byte 81, but is 1 byte(s) longer"
    );
}

#[test]
fn an_unsupported_magic_byte_is_named_in_the_error() {
    let refused = |bytes: &[u8]| {
        SignableMessage::decode(Curve::P256, bytes.to_vec())
            .unwrap_err()
            .to_string()
    };
    assert_eq!(refused(&[]), "can't sign empty data");

    let legacy = format!("obsolete since protocol 012; this version supports {PROTOCOLS}");
    assert_eq!(
        refused(&[1; 200]),
        format!("magic byte 0x01 not allowed: an Emmy block, {legacy}")
    );
    assert_eq!(
        refused(&[2; 43]),
        format!("magic byte 0x02 not allowed: an Emmy endorsement, {legacy}")
    );
    assert_eq!(
        refused(&[4, 1]),
        "magic byte 0x04 not allowed: a signer authentication request"
    );
    assert_eq!(
        refused(&[5]),
        "magic byte 0x05 not allowed: packed Micheline"
    );

    for magic in (0..=255_u8).filter(|magic| !matches!(magic, 1..=5 | 0x11..=0x13)) {
        assert_eq!(
            refused(&[magic; 80]),
            format!(
                "magic byte 0x{magic:02X} not allowed: expected 0x03, 0x11, 0x12 or 0x13, as in \
                 {PROTOCOLS}"
            )
        );
    }
}
