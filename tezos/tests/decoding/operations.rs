//! Tests how generic operations are classified, and that an error names the invalid field.

use tezos::message::{DecodeError, PROTOCOLS, SignableMessage};
use tezos::{Curve, Mutez, SecretKey};

const SOURCE: [u8; 21] = [1; 21];
const FEE_AND_LIMITS: [u8; 4] = [1, 2, 3, 4];

fn operation(contents: &[&[u8]]) -> Result<SignableMessage, DecodeError> {
    let message = [&[0x03][..], &[7; 32], &contents.concat()].concat();
    SignableMessage::decode(Curve::Ed25519, message)
}

/// Returns a transaction from `SOURCE` to `destination` with these parameters.
fn transaction(destination: &[u8], parameters: &[u8]) -> Vec<u8> {
    [
        &[108][..],
        &SOURCE,
        &FEE_AND_LIMITS,
        &[0],
        destination,
        parameters,
    ]
    .concat()
}

fn own_account() -> Vec<u8> {
    [&[0][..], &SOURCE].concat()
}

fn names(decoded: &SignableMessage) -> Vec<&'static str> {
    let SignableMessage::Operation(operation) = decoded else {
        panic!("{decoded:?}")
    };
    operation
        .contents()
        .iter()
        .map(|content| content.name().name())
        .collect()
}

#[test]
fn every_other_operation_is_refused_with_its_tag() {
    let decoded = [1, 5, 6, 8, 9, 17, 107, 108, 110, 112, 114, 115];
    let mut by_name = 0;
    for tag in (0..=255).filter(|tag| !decoded.contains(tag)) {
        match operation(&[&[tag]]).unwrap_err() {
            DecodeError::OperationRefused { tag: found, .. } => {
                assert_eq!(found, tag);
                by_name += 1;
            }
            DecodeError::OperationUnknown { tag: found } => assert_eq!(found, tag),
            DecodeError::StatefulAccount => assert!([116, 254].contains(&tag), "{tag}"),
            other => panic!("{tag}: {other}"),
        }
    }

    assert_eq!(by_name, 36);
    assert_eq!(
        operation(&[&[77]]).unwrap_err().to_string(),
        format!("operation tag 77 is unknown; this version supports {PROTOCOLS}")
    );
    assert_eq!(
        operation(&[&[109]]).unwrap_err().to_string(),
        "operation tag 109 is origination, which Quorate does not sign"
    );
    assert_eq!(operation(&[]).unwrap_err(), DecodeError::NoContent);
}

#[test]
fn the_fee_of_a_batch_is_the_sum_of_its_fees() {
    let delegation = |fee: u8| [&[110][..], &SOURCE, &[fee, 2, 3, 4], &[0]].concat();

    let decoded = operation(&[&delegation(100), &delegation(23)]).unwrap();
    let SignableMessage::Operation(batch) = decoded else {
        panic!("{decoded:?}")
    };
    assert_eq!(batch.total_fee(), Mutez(123));
}

#[test]
fn only_a_transaction_to_the_source_counts_as_staking() {
    let other = [&[0][..], &[2; 21]].concat();
    let contract = [&[1][..], &[1; 20], &[0]].concat();

    for (tag, name) in [
        (6, "stake"),
        (7, "unstake"),
        (8, "finalize_unstake"),
        (9, "set_delegate_parameters"),
    ] {
        let parameters = [0xff, tag, 0, 0, 0, 2, 3, 11];
        let transfer =
            |destination: &[u8]| operation(&[&transaction(destination, &parameters)]).unwrap();
        assert_eq!(names(&transfer(&own_account())), [name]);

        // A key that may only stake must not be able to call a contract's "stake" and send tez with
        // it.
        assert_eq!(names(&transfer(&other)), ["transaction"]);
        assert_eq!(names(&transfer(&contract)), ["transaction"]);

        // Spelling out the entrypoint's name must not disguise the call.
        let spelled = [
            &[0xff, 255, u8::try_from(name.len()).unwrap()],
            name.as_bytes(),
            &[0; 4],
        ];
        assert_eq!(
            operation(&[&transaction(&own_account(), &spelled.concat())])
                .unwrap_err()
                .to_string(),
            "the entrypoint name at byte 84 is reserved and must be encoded as its tag"
        );
    }
    assert_eq!(
        names(&operation(&[&transaction(&own_account(), &[0])]).unwrap()),
        ["transaction"]
    );
}

#[test]
fn only_manager_operations_can_be_batched() {
    let transfer = transaction(&own_account(), &[0]);
    let delegation = [&[110][..], &SOURCE, &FEE_AND_LIMITS, &[0]].concat();
    let batch = operation(&[&delegation, &transfer, &transfer]).unwrap();
    assert_eq!(names(&batch), ["delegation", "transaction", "transaction"]);

    let drain = [&[9][..], &SOURCE, &SOURCE, &SOURCE].concat();
    assert_eq!(names(&operation(&[&drain]).unwrap()), ["drain_delegate"]);
    for [first, second] in [[&drain, &transfer], [&transfer, &drain]] {
        assert_eq!(
            operation(&[first, second]).unwrap_err().to_string(),
            "drain_delegate cannot be batched, but the message contains 2 operations"
        );
    }
}

fn decode_error(content: &[u8]) -> String {
    operation(&[content]).unwrap_err().to_string()
}

#[test]
fn operation_fields_must_be_canonical() {
    let delegation_error = |rest: &[u8]| decode_error(&[&[110][..], &SOURCE, rest].concat());
    assert_eq!(
        delegation_error(&[0x80, 0x00]),
        "the fee at byte 55 is not a natural number in its shortest form"
    );
    assert_eq!(
        delegation_error(&[0xff; 10]),
        "the fee at byte 55 is above 9223372036854775807"
    );
    assert_eq!(
        delegation_error(&[1, 2, 3, 4, 1]),
        "the delegate at byte 59 starts with 0x01, not with 0x00 (absent) or 0xFF"
    );
    assert_eq!(
        delegation_error(&[&FEE_AND_LIMITS[..], &[0xff, 6], &[0; 20]].concat()),
        "the delegate at byte 60 is 6; expected a curve tag from 0 (tz1) to 3 (tz4)"
    );
    assert_eq!(
        delegation_error(&FEE_AND_LIMITS),
        "the message is truncated in the delegate at byte 59: 1 byte(s) missing"
    );
}

#[test]
fn a_transaction_error_names_the_invalid_field_r35() {
    assert_eq!(
        decode_error(&transaction(&[&[1][..], &[1; 20], &[9]].concat(), &[0])),
        "the padding of the destination at byte 81 is 9; expected 0"
    );
    assert_eq!(
        decode_error(&transaction(&[2; 22], &[0])),
        "the destination at byte 60 is 2; expected 0 (an account) or 1 (a contract)"
    );
    assert_eq!(
        decode_error(&transaction(&own_account(), &[0xff, 10])),
        "the entrypoint at byte 83 is 10; expected 0 to 9, or 255 (a name)"
    );
    assert_eq!(
        decode_error(&transaction(&own_account(), &[0xff, 255, 32])),
        "the entrypoint name at byte 84 has 32 bytes; expected at most 31"
    );
}

#[test]
fn an_operation_error_names_the_invalid_field_r35() {
    let ballot = [&[6][..], &SOURCE, &[0, 0, 0, 1], &[5; 32], &[3]].concat();
    assert_eq!(
        decode_error(&ballot),
        "the ballot at byte 91 is 3; expected 0 (yay), 1 (nay) or 2 (pass)"
    );

    let period = [&[6][..], &SOURCE, &[0x80, 0, 0, 1], &[5; 32], &[2]].concat();
    assert_eq!(
        decode_error(&period),
        "the voting period at byte 55 is negative"
    );

    let proposals = [&[5][..], &SOURCE, &[0, 0, 0, 1], &[0, 0, 0, 33], &[5; 33]].concat();
    assert_eq!(
        decode_error(&proposals),
        "the proposals at byte 59 has 33 bytes; expected a multiple of 32"
    );

    // A huge length prefix is rejected without allocating that much memory.
    let endless = [&[17][..], &[0xff; 4], &[5; 33]].concat();
    assert_eq!(
        decode_error(&endless),
        "the message is truncated in the arbitrary bytes at byte 38: \
         4294967262 byte(s) missing"
    );

    let reveal = [
        &[107][..],
        &SOURCE,
        &FEE_AND_LIMITS,
        &[2],
        &[2],
        &[0xff; 32],
        &[0],
    ]
    .concat();
    assert_eq!(
        decode_error(&reveal),
        "the public key at byte 59 is not a p256 public key"
    );
}

#[test]
fn only_a_consensus_key_can_have_a_64_byte_proof() {
    let key = SecretKey::generate(Curve::Ed25519).unwrap();
    let with_proof = |tag, length: u8| {
        let proof = [&[0xff, 0, 0, 0, length][..], &vec![9; length.into()]].concat();
        let key = key.public_key().as_raw();
        [&[tag][..], &SOURCE, &FEE_AND_LIMITS, &[0], key, &proof].concat()
    };

    for length in [64, 96] {
        let decoded = operation(&[&with_proof(114, length)]).unwrap();
        assert_eq!(names(&decoded), ["update_consensus_key"]);
    }
    assert_eq!(
        decode_error(&with_proof(114, 65)),
        "the proof of possession at byte 93 has 65 bytes; expected 64 or 96"
    );
    for tag in [107, 115] {
        assert_eq!(
            decode_error(&with_proof(tag, 64)),
            "the proof of possession at byte 93 has 64 bytes; expected 96"
        );
    }
}

#[test]
fn any_call_to_a_tza_address_counts_as_a_transaction() {
    // Apart from its tag, this is the source's own address.
    let tza = [&[0, 255][..], &SOURCE[1..]].concat();
    let stake = [0xff, 6, 0, 0, 0, 2, 3, 11];

    for parameters in [&[0][..], &stake] {
        let decoded = operation(&[&transaction(&tza, parameters)]).unwrap();
        assert_eq!(names(&decoded), ["transaction"]);
    }
}

#[test]
fn unsupported_accounts_and_keys_are_named_without_suggesting_an_upgrade() {
    let from_tza = [&[110, 255][..], &[1; 20], &FEE_AND_LIMITS, &[0]].concat();
    let register_tz7 = [&[114][..], &SOURCE, &FEE_AND_LIMITS, &[7], &[1; 73], &[0]].concat();
    let pay = |tag| transaction(&[&[0, tag][..], &[1; 20]].concat(), &[0]);

    for (content, name) in [
        (from_tza, "stateful account"),
        (vec![116], "stateful account"),
        (register_tz7, "tz7"),
        (pay(4), "tz5"),
        (pay(5), "tz6"),
        (pay(7), "tz7"),
    ] {
        let error = operation(&[&content]).unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
        assert!(!error.may_need_newer_protocol(), "{error}");
    }
}
