//! Tests that keys of all four curves are read, derived and written as in Octez.

use tezos::{Curve, EncryptedSecretKey, ParseError, PublicKey, PublicKeyHash, SecretKey};

use crate::cases::{self, bytes, curve, text};

#[test]
fn derived_public_keys_and_hashes_match_taquito() {
    for entry in cases::group("keys") {
        let key = SecretKey::parse(text(&entry, "secret_key")).unwrap();
        assert_eq!(key.public_key().curve(), curve(&entry));
        assert_eq!(key.public_key().to_string(), text(&entry, "public_key"));
        assert_eq!(
            key.public_key().hash().to_string(),
            text(&entry, "public_key_hash")
        );
        assert_eq!(key.reveal().as_str(), text(&entry, "secret_key"));

        let prefixed = format!("unencrypted:{}", text(&entry, "secret_key"));
        assert_eq!(
            SecretKey::parse(&prefixed).unwrap().public_key(),
            key.public_key()
        );

        let public: PublicKey = text(&entry, "public_key").parse().unwrap();
        assert_eq!(public, *key.public_key());
        let hash: PublicKeyHash = text(&entry, "public_key_hash").parse().unwrap();
        assert_eq!(hash, public.hash());
    }
}

#[test]
fn a_secret_key_has_the_bytes_of_its_seed() {
    for entry in cases::group("keys") {
        let seed = bytes(&entry, "seed_hex");
        let raw = match curve(&entry) {
            Curve::Bls12_381 => {
                let mut scalar = blst::min_pk::SecretKey::key_gen(&seed, &[])
                    .unwrap()
                    .to_bytes();
                scalar.reverse();
                scalar.to_vec()
            }
            Curve::Ed25519 | Curve::Secp256k1 | Curve::P256 => seed,
        };
        assert_eq!(cases::from_base58(4, text(&entry, "secret_key")), raw);
    }
}

#[test]
fn an_encrypted_key_is_decrypted_only_with_its_password() {
    for entry in &cases::group("encrypted_keys") {
        let encoded = text(entry, "encrypted_secret_key");
        let encrypted: EncryptedSecretKey = encoded.parse().unwrap();
        assert_eq!(encrypted.to_string(), format!("encrypted:{encoded}"));
        assert_eq!(
            encrypted.to_string().parse::<EncryptedSecretKey>().unwrap(),
            encrypted
        );
        assert_eq!(encrypted.curve(), curve(entry));

        let key = encrypted
            .decrypt(text(entry, "password").as_bytes())
            .unwrap();
        assert_eq!(key.public_key().to_string(), text(entry, "public_key"));

        let wrong = encrypted.decrypt(b"another password").unwrap_err();
        assert_eq!(
            wrong.to_string(),
            format!(
                "wrong password for this {} key, or the key was altered",
                curve(entry)
            )
        );
        assert_eq!(
            SecretKey::parse(encoded).unwrap_err(),
            ParseError::Encrypted
        );
        assert_eq!(
            SecretKey::parse(&encrypted.to_string())
                .unwrap_err()
                .to_string(),
            "this secret key is encrypted and requires a password"
        );
    }
}

#[test]
fn an_altered_encrypted_key_is_refused() {
    for curve in Curve::ALL {
        let key = SecretKey::generate(*curve).unwrap();
        let sealed = key.encrypt(b"correct horse").unwrap();
        let again = key.encrypt(b"correct horse").unwrap();
        assert_ne!(sealed, again, "the salt is new each time");

        let opened = sealed.to_string().parse::<EncryptedSecretKey>().unwrap();
        let opened = opened.decrypt(b"correct horse").unwrap();
        assert_eq!(opened.reveal(), key.reveal());
        sealed.decrypt(b"").unwrap_err();

        let encoded = sealed.to_string();
        let content = cases::from_base58(5, encoded.strip_prefix("encrypted:").unwrap());
        let prefix = &bs58::decode(&encoded["encrypted:".len()..])
            .into_vec()
            .unwrap()[..5];
        for byte in [0, 8, 24, 55] {
            let mut altered = content.clone();
            altered[byte] ^= 1;
            let altered: EncryptedSecretKey = cases::to_base58(prefix, &altered).parse().unwrap();
            altered.decrypt(b"correct horse").unwrap_err();
        }
    }
}

#[test]
fn two_new_keys_differ() {
    for curve in Curve::ALL {
        let first = SecretKey::generate(*curve).unwrap();
        let second = SecretKey::generate(*curve).unwrap();
        assert_ne!(first.public_key(), second.public_key());
        assert_eq!(first.public_key().curve(), *curve);
    }
}

#[test]
fn nothing_that_is_printed_shows_a_secret_r32() {
    let entry = &cases::group("keys")[0];
    let encoded = text(entry, "secret_key");
    let key = SecretKey::parse(encoded).unwrap();
    assert_eq!(
        format!("{key:?}"),
        format!("SecretKey(of {})", text(entry, "public_key_hash"))
    );

    let mut mistyped = encoded.to_owned();
    mistyped.pop();
    mistyped.push('1');
    let error = SecretKey::parse(&mistyped).unwrap_err();
    for shown in [error.to_string(), format!("{error:?}")] {
        assert!(!shown.contains(&encoded[..12]), "{shown}");
    }
}

#[test]
fn two_halves_of_different_ed25519_keys_are_refused() {
    let entry = &cases::group("key_pairs")[0];
    let pair = text(entry, "secret_key");
    assert_eq!(
        SecretKey::parse(pair).unwrap().public_key().to_string(),
        text(entry, "public_key")
    );

    let mut halves = cases::from_base58(4, pair);
    halves[40] ^= 1;
    let other = cases::to_base58(&[0x2b, 0xf6, 0x4e, 0x07], &halves);
    assert_eq!(
        SecretKey::parse(&other).unwrap_err(),
        ParseError::Invalid {
            what: "secret key",
            curve: Curve::Ed25519
        }
    );
}

#[test]
fn scalars_out_of_range_are_refused() {
    for (prefix, curve) in [
        ([0x11, 0xa2, 0xe0, 0xc9], Curve::Secp256k1),
        ([0x10, 0x51, 0xee, 0xbd], Curve::P256),
        ([0x03, 0x96, 0xc0, 0x28], Curve::Bls12_381),
    ] {
        for raw in [[0; 32], [0xff; 32]] {
            let encoded = cases::to_base58(&prefix, &raw);
            assert_eq!(
                SecretKey::parse(&encoded).unwrap_err(),
                ParseError::Invalid {
                    what: "secret key",
                    curve
                }
            );
        }
    }
}

#[test]
fn bytes_that_are_not_a_point_are_not_a_public_key() {
    let refused = |curve, bytes: &[u8]| {
        assert_eq!(
            PublicKey::from_raw(curve, bytes),
            Err(ParseError::Invalid {
                what: "public key",
                curve
            })
        );
    };

    // No point on Edwards25519 has y = 2, and y = 1 is the identity.
    let mut y = [0; 32];
    y[0] = 2;
    refused(Curve::Ed25519, &y);
    y[0] = 1;
    refused(Curve::Ed25519, &y);

    // y = p + 3 is another encoding of y = 3.
    let mut noncanonical = [0xff; 32];
    noncanonical[0] = 0xf0;
    noncanonical[31] = 0x7f;
    refused(Curve::Ed25519, &noncanonical);

    for curve in [Curve::Secp256k1, Curve::P256] {
        refused(curve, &[0; 33]);
        refused(curve, &[0xff; 33]);
        let key = SecretKey::generate(curve).unwrap();
        let mut raw = key.public_key().as_raw().to_vec();
        // 05 starts a compact point, which Tezos never writes.
        raw[0] = 5;
        refused(curve, &raw);
    }

    // The point at infinity, and x = 4, which is on the curve but outside the group.
    let mut infinity = [0; 48];
    infinity[0] = 0xc0;
    refused(Curve::Bls12_381, &infinity);
    let mut outside = [0; 48];
    outside[0] = 0x80;
    outside[47] = 4;
    assert!(
        blst::min_pk::PublicKey::uncompress(&outside).is_ok(),
        "x = 4 is on the curve"
    );
    refused(Curve::Bls12_381, &outside);
    assert_eq!(
        PublicKey::from_raw(Curve::P256, &[2; 32]),
        Err(ParseError::Length {
            what: "public key",
            expected: 33,
            found: 32
        })
    );
}

#[test]
fn a_hash_of_an_unknown_curve_is_refused() {
    let mut tz5 = [7; 21];
    tz5[0] = 4;
    assert_eq!(
        PublicKeyHash::from_bytes(&tz5).unwrap_err().to_string(),
        "public key hash has unknown curve tag 4; expected 0 (tz1) to 3 (tz4)"
    );

    let encoded = cases::to_base58(&[0x06, 0xa1, 0xa9], &tz5[1..]);
    assert!(encoded.starts_with("tz5"));
    assert_eq!(
        encoded.parse::<PublicKeyHash>().unwrap_err().to_string(),
        "Quorate does not support tz5 keys, only tz1, tz2, tz3 and tz4"
    );
}

/// Parsing each value again also shows that it fits the length limit of the Base58 decoder.
#[test]
fn every_curve_has_the_prefixes_that_errors_list() {
    fn assert_prefix<T>(text: &str, prefix: &str, parse: impl Fn(&str) -> Result<T, ParseError>) {
        assert!(
            text.rsplit(':').next().unwrap().starts_with(prefix),
            "{prefix}"
        );
        assert!(parse(text).is_ok(), "{prefix}");

        let error = parse("NetXdQprcVkpaWU").err().unwrap().to_string();
        assert!(error.contains(prefix), "{error}");
    }

    for curve in Curve::ALL {
        let prefixes = curve.text_prefixes();
        let secret = SecretKey::generate(*curve).unwrap();
        let encrypted = secret.encrypt(b"password").unwrap().to_string();
        let public = secret.public_key().to_string();
        let hash = secret.public_key().hash().to_string();

        assert_prefix(&secret.reveal(), prefixes.secret_key, SecretKey::parse);
        assert_prefix(
            &encrypted,
            prefixes.encrypted_key,
            str::parse::<EncryptedSecretKey>,
        );
        assert_prefix(&public, prefixes.public_key, str::parse::<PublicKey>);
        assert_prefix(&hash, prefixes.hash, str::parse::<PublicKeyHash>);

        let unknown_tag = PublicKeyHash::from_bytes(&[u8::MAX; 21])
            .unwrap_err()
            .to_string();
        assert!(Some(curve) != Curve::ALL.last() || unknown_tag.contains(prefixes.hash));
    }
}

#[test]
fn a_key_of_an_unsupported_type_is_refused_by_name() {
    fn error<T>(parsed: Result<T, ParseError>) -> String {
        parsed.err().unwrap().to_string()
    }
    // The prefixes and lengths are from Octez's `base58.ml`.
    let tz7 = |prefix: &[u8], length| cases::to_base58(prefix, &vec![1; length]);
    let secret = tz7(&[2, 174, 177, 115], 65);
    let encrypted = tz7(&[1, 130, 128, 114, 36], 89);

    for error in [
        error(tz7(&[6, 161, 174], 20).parse::<PublicKeyHash>()),
        error(tz7(&[3, 162, 16, 82], 73).parse::<PublicKey>()),
        error(SecretKey::parse(&secret)),
        error(SecretKey::parse(&format!("unencrypted:{secret}"))),
        error(format!("encrypted:{encrypted}").parse::<EncryptedSecretKey>()),
    ] {
        assert!(error.contains("does not support tz7 keys"), "{error}");
    }

    let rescue_key = cases::to_base58(&[130, 168, 237], &[1; 64]);
    assert!(error(SecretKey::parse(&rescue_key)).contains("tz6"));
}
