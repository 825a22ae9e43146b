//! Property tests: decoding never panics or misreads a message, and each value has exactly one text
//! encoding.

use proptest::collection::vec;
use proptest::prelude::*;
use tezos::message::{DecodeError, SignableMessage};
use tezos::{
    ChainId, Curve, Digest, EncryptedSecretKey, Kind, PublicKey, PublicKeyHash, SecretKey,
    Signature,
};

use crate::generators::operations::operations;
use crate::generators::{Expected, Sample, any_curve, any_message, block, consensus_operation};

fn decode(sample: &Sample) -> SignableMessage {
    SignableMessage::decode(sample.curve, sample.bytes.clone())
        .unwrap_or_else(|error| panic!("{error}: {sample:?}"))
}

/// The prefixes of a tz1 hash, a chain id, two public keys and a signature, and an empty one.
const PREFIXES: &[&[u8]] = &[
    &[0x06, 0xa1, 0x9f],
    &[0x57, 0x52, 0x00],
    &[0x0d, 0x0f, 0x25, 0xd9],
    &[0x03, 0xb2, 0x8b, 0x7f],
    &[0x09, 0xf5, 0xcd, 0x86, 0x12],
    &[],
];

const BASE58_ALPHABET: &[u8] = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";

fn check_any_bytes(curve: Curve, bytes: &[u8]) -> Result<(), TestCaseError> {
    if let Ok(decoded) = SignableMessage::decode(curve, bytes.to_vec()) {
        prop_assert_eq!(decoded.bytes(), bytes);
        prop_assert_eq!(decoded.digest(), Digest::of(bytes));
    }
    Ok(())
}

proptest! {
    #[test]
    fn a_message_is_decoded_to_what_was_written(sample in any_message()) {
        let decoded = decode(&sample);
        prop_assert_eq!(decoded.bytes(), &sample.bytes);
        prop_assert_eq!(decoded.digest(), Digest::of(&sample.bytes));

        match (&decoded, &sample.expected) {
            (
                SignableMessage::Consensus(consensus),
                Expected::Consensus { magic, chain, level, round, bls_mode },
            ) => {
                let kind = match magic {
                    0x11 => Kind::Block,
                    0x12 => Kind::Preattestation,
                    _ => Kind::Attestation,
                };
                prop_assert_eq!(consensus.kind(), kind);
                prop_assert_eq!(consensus.chain(), ChainId(*chain));
                prop_assert_eq!(consensus.level_round().level.get(), *level);
                prop_assert_eq!(consensus.level_round().round.get(), *round);
                prop_assert_eq!(consensus.bls_mode(), *bls_mode);
            }
            (
                SignableMessage::Operation(operation),
                Expected::Operations { names, ballots, .. },
            ) => {
                let contents = operation.contents();
                let found: Vec<_> = contents.iter().map(|content| content.name()).collect();
                prop_assert_eq!(&found, names);
                let found: Vec<_> = contents.iter().map(|content| content.ballot()).collect();
                prop_assert_eq!(&found, ballots);
            }
            (other, _) => prop_assert!(false, "decoded as {:?}", other),
        }
    }

    #[test]
    fn a_block_needs_its_shell_header_but_can_have_any_protocol_data_r35(
        sample in block(),
        data in vec(any::<u8>(), 0..200),
    ) {
        // The length of the fitness ends at byte 86, and the context hash follows the fitness.
        let header = &sample.bytes[..87 + usize::from(sample.bytes[86]) + 32];
        for end in 0..header.len() {
            let cut = SignableMessage::decode(sample.curve, header[..end].to_vec());
            prop_assert!(cut.is_err(), "cut at {}", end);
        }

        let bytes = [header, &data].concat();
        let changed = SignableMessage::decode(sample.curve, bytes.clone());
        let (SignableMessage::Consensus(original), Ok(SignableMessage::Consensus(changed))) =
            (decode(&sample), changed)
        else {
            return Err(TestCaseError::fail("not decoded as a block"));
        };
        prop_assert_eq!(changed.chain(), original.chain());
        prop_assert_eq!(changed.level_round(), original.level_round());
        prop_assert_eq!(changed.digest(), Digest::of(&bytes));
    }

    #[test]
    fn a_consensus_operation_of_another_length_is_refused_r35(
        sample in consensus_operation(),
        extra in vec(any::<u8>(), 1..40),
    ) {
        for end in 0..sample.bytes.len() {
            let cut = SignableMessage::decode(sample.curve, sample.bytes[..end].to_vec());
            prop_assert!(cut.is_err(), "cut at {}", end);
        }

        let longer = [&sample.bytes[..], &extra].concat();
        let trailing = DecodeError::Trailing { offset: sample.bytes.len(), count: extra.len() };
        prop_assert_eq!(SignableMessage::decode(sample.curve, longer), Err(trailing));
    }

    /// With such a signature, the `transaction` permission could replace the account's keys.
    #[test]
    fn an_operation_with_a_stateful_accounts_suffix_is_refused_r52(
        sample in operations(),
        chain_and_keyring in any::<([u8; 4], [u8; 32])>(),
        key_name in "[a-z_]{0,40}",
    ) {
        let (chain, keyring) = chain_and_keyring;
        let name_length = u32::try_from(key_name.len()).unwrap().to_be_bytes();
        let suffix = [&[0xfe, 0][..], &chain, &keyring, &name_length, key_name.as_bytes()].concat();

        let error = SignableMessage::decode(sample.curve, [sample.bytes, suffix].concat()).unwrap_err();
        prop_assert!(error.to_string().contains("stateful account"), "{}", error);
        prop_assert!(!error.may_need_newer_protocol());
    }

    /// A batch has no length prefix, so truncating it between two operations leaves a valid batch.
    #[test]
    fn a_truncated_batch_decodes_only_at_an_operation_boundary(
        sample in operations(),
        extra in any::<u8>(),
    ) {
        let Expected::Operations { names, ends, .. } = &sample.expected else { unreachable!() };
        for end in 0..sample.bytes.len() {
            let cut = SignableMessage::decode(sample.curve, sample.bytes[..end].to_vec());
            match ends.iter().position(|whole| *whole == end) {
                None => prop_assert!(cut.is_err(), "cut at {}", end),
                Some(last) => {
                    let Ok(SignableMessage::Operation(cut)) = cut else {
                        return Err(TestCaseError::fail(format!("cut at {end}: {cut:?}")));
                    };
                    prop_assert_eq!(cut.contents().len(), last + 1);
                    prop_assert_eq!(cut.contents()[last].name(), names[last]);
                }
            }
        }

        let longer = [&sample.bytes[..], &[extra]].concat();
        prop_assert!(SignableMessage::decode(sample.curve, longer).is_err());
    }

    #[test]
    fn every_flipped_bit_is_refused_or_is_another_message_r4(sample in any_message()) {
        let digest = decode(&sample).digest();
        let mut bytes = sample.bytes.clone();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok(other) = SignableMessage::decode(sample.curve, bytes.clone()) {
                prop_assert_ne!(other.digest(), digest);
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn any_bytes_are_decoded_or_refused(
        curve in any_curve(),
        bytes in vec(any::<u8>(), 0..300),
    ) {
        check_any_bytes(curve, &bytes)?;
    }

    #[test]
    fn any_bytes_after_a_valid_start_are_decoded_or_refused(
        sample in any_message(),
        cut in any::<prop::sample::Index>(),
        other in vec(any::<u8>(), 0..120),
    ) {
        let offset = cut.index(sample.bytes.len());
        let mut bytes = sample.bytes[..offset].to_vec();
        bytes.extend(other);
        check_any_bytes(sample.curve, &bytes)?;
    }

    #[test]
    fn arbitrary_text_parses_only_if_it_is_canonical(text in ".{0,120}") {
        macro_rules! check {
            ($($type:ty),+) => {$(
                if let Ok(parsed) = text.parse::<$type>() {
                    prop_assert_eq!(parsed.to_string(), &text[..]);
                }
            )+};
        }
        check!(PublicKey, PublicKeyHash, Signature, ChainId, Digest, EncryptedSecretKey);
        prop_assert!(SecretKey::parse(&text).is_err());
    }

    #[test]
    fn valid_base58check_parses_only_if_it_is_canonical(
        bytes in vec(any::<u8>(), 0..110),
        prefix in proptest::sample::select(PREFIXES),
    ) {
        let text = crate::cases::to_base58(prefix, &bytes);
        if let Ok(hash) = text.parse::<PublicKeyHash>() {
            prop_assert_eq!(hash.to_string(), &text[..]);
        }
        if let Ok(key) = text.parse::<PublicKey>() {
            prop_assert_eq!(key.to_string(), &text[..]);
        }
        if let Ok(chain) = text.parse::<ChainId>() {
            prop_assert_eq!(chain.to_string(), &text[..]);
        }
        if let Ok(signature) = text.parse::<Signature>() {
            prop_assert_eq!(signature.to_string(), &text[..]);
        }
    }

    #[test]
    fn one_wrong_character_in_a_hash_is_refused(
        offset in 0..36_usize,
        replacement in proptest::sample::select(BASE58_ALPHABET),
    ) {
        let text = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
        let mut other = text.as_bytes().to_vec();
        prop_assume!(other[offset] != replacement);
        other[offset] = replacement;
        let other = String::from_utf8(other).unwrap();
        prop_assert!(other.parse::<PublicKeyHash>().is_err());
    }
}
