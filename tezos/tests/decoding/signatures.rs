//! Tests that signatures are the same as in Octez, and that each message has exactly one.

use tezos::message::{DecodeError, SignableMessage};
use tezos::possession::{ProofOfPossession, RegistrationProof};
use tezos::{
    Curve, Digest, PublicKey, PublicKeyHash, SecretKey, Signature, VerifyError, authentication,
};

use crate::cases::{self, bytes, curve, text};

#[test]
fn signatures_of_taquito_are_reproduced_and_verified_r14() {
    let mut reproduced = 0;
    for entry in cases::group("signatures") {
        let curve = curve(&entry);
        let message = bytes(&entry, "message_hex");
        assert_eq!(Digest::of(&message).to_string(), text(&entry, "digest"));
        let signature = Signature::parse(curve, text(&entry, "signature")).unwrap();
        assert_eq!(signature.as_raw(), bytes(&entry, "signature_raw_hex"));
        if let Some(generic) = entry["generic_sig"].as_str() {
            assert_eq!(Signature::parse(curve, generic).unwrap(), signature);
        }

        let public: PublicKey = text(&entry, "public_key").parse().unwrap();
        // Octez signs tz3 with a random nonce and accepts a high s. We never release one.
        let signature = signature.normalized();
        public.verify(&message, &signature).unwrap();

        if let Some(secret) = entry["secret_key"].as_str() {
            let secret = SecretKey::parse(secret).unwrap();
            assert_eq!(secret.public_key(), &public);
            let ours = secret.sign(&message);
            assert_eq!(
                ours,
                secret.sign(&message),
                "signing twice gives one signature"
            );
            assert_eq!(ours, signature, "{entry}");
            reproduced += 1;
        }
        assert_eq!(public.hash().to_string(), text(&entry, "public_key_hash"));
    }

    // Two of the vectors come from a public chain, so they have no secret key.
    assert_eq!((reproduced, cases::group("signatures").len()), (31, 33));
}

#[test]
fn a_high_s_is_refused_and_can_be_normalized() {
    for entry in cases::group("twins") {
        let curve = curve(&entry);
        let message = bytes(&entry, "message_hex");
        let public: PublicKey = text(&entry, "public_key").parse().unwrap();
        let low = Signature::from_raw(curve, &bytes(&entry, "low")).unwrap();
        let high = Signature::from_raw(curve, &bytes(&entry, "high")).unwrap();

        public.verify(&message, &low).unwrap();
        assert_eq!(
            public.verify(&message, &high),
            Err(VerifyError::HighS(curve))
        );
        assert_eq!(high.normalized(), low);
        assert_eq!(low.clone().normalized(), low);
    }
}

#[test]
fn flipping_any_bit_invalidates_a_signature() {
    for curve in Curve::ALL {
        let key = SecretKey::generate(*curve).unwrap();
        let message = b"\x13 and some bytes";
        let signature = key.sign(message);
        key.public_key().verify(message, &signature).unwrap();

        for bit in 0..message.len() * 8 {
            let mut other = message.to_vec();
            other[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                key.public_key().verify(&other, &signature),
                Err(VerifyError::Mismatch),
                "{curve}, bit {bit} of the message"
            );
        }

        for bit in 0..signature.as_raw().len() * 8 {
            let mut other = signature.as_raw().to_vec();
            other[bit / 8] ^= 1 << (bit % 8);
            if let Ok(other) = Signature::from_raw(*curve, &other) {
                key.public_key().verify(message, &other).unwrap_err();
            }
        }

        let stranger = SecretKey::generate(*curve).unwrap();
        assert_eq!(
            stranger.public_key().verify(message, &signature),
            Err(VerifyError::Mismatch)
        );
    }
}

#[test]
fn verification_reports_a_curve_mismatch() {
    let [ed, p256] = [Curve::Ed25519, Curve::P256].map(|curve| SecretKey::generate(curve).unwrap());
    assert_eq!(
        ed.public_key().verify(b"m", &p256.sign(b"m")),
        Err(VerifyError::Curve {
            key: Curve::Ed25519,
            signature: Curve::P256
        })
    );
}

#[test]
fn a_generic_signature_needs_a_curve() {
    let raw = SecretKey::generate(Curve::Secp256k1).unwrap().sign(b"m");
    let generic = cases::to_base58(&[0x04, 0x82, 0x2b], raw.as_raw());
    assert!(generic.starts_with("sig"));
    assert_eq!(Signature::parse(Curve::Secp256k1, &generic).unwrap(), raw);
    generic.parse::<Signature>().unwrap_err();
    Signature::parse(Curve::Bls12_381, &generic).unwrap_err();
    assert_eq!(
        Signature::parse(Curve::P256, &raw.to_string())
            .unwrap_err()
            .to_string(),
        "signature does not start with p2sig or sig"
    );
}

#[test]
fn out_of_range_ecdsa_signatures_are_rejected() {
    for curve in [Curve::Secp256k1, Curve::P256] {
        let good = SecretKey::generate(curve).unwrap().sign(b"m");
        for half in [0..32, 32..64] {
            for byte in [0x00, 0xff] {
                let mut raw = good.as_raw().to_vec();
                raw[half.clone()].fill(byte);
                Signature::from_raw(curve, &raw).unwrap_err();
            }
        }
        Signature::from_raw(curve, &good.as_raw()[..63]).unwrap_err();
    }
}

#[test]
fn proofs_of_taquito_are_reproduced_and_verified() {
    for entry in cases::group("proofs") {
        let public: PublicKey = text(&entry, "public_key").parse().unwrap();
        let possession = ProofOfPossession::new(&public, None).unwrap();
        assert_eq!(possession.bytes(), public.as_raw());
        assert_eq!(possession.digest(), Digest::of(public.as_raw()));

        let proof: Signature = text(&entry, "proof").parse().unwrap();
        assert_eq!(proof.as_raw(), bytes(&entry, "proof_raw_hex"));
        let message = possession.bytes();
        public.verify_possession(message, &proof).unwrap();

        let secret = SecretKey::parse(text(&entry, "secret_key")).unwrap();
        assert_eq!(secret.prove_possession(possession.bytes()).unwrap(), proof);
    }
}

#[test]
fn registration_proofs_are_reproduced_and_are_never_messages() {
    for entry in cases::group("registrations") {
        let secret = SecretKey::parse(text(&entry, "secret_key")).unwrap();
        let key = secret.public_key();
        let chain = text(&entry, "chain").parse().unwrap();
        let registration =
            RegistrationProof::new(key, chain, text(&entry, "baker").parse().unwrap());
        let message = registration.bytes();
        assert_eq!(message, bytes(&entry, "message_hex"));
        assert_eq!(registration.digest(), Digest::of(message));

        let proof = secret
            .prove_possession(message)
            .unwrap_or_else(|| secret.sign(message));
        assert_eq!(proof.to_string(), text(&entry, "proof"));

        let decoded = SignableMessage::decode(key.curve(), message.to_vec());
        std::assert_matches!(decoded, Err(DecodeError::Magic { .. }));
    }
}

#[test]
fn a_proof_is_never_a_signature_and_a_signature_never_a_proof() {
    let key = SecretKey::generate(Curve::Bls12_381).unwrap();
    let public = key.public_key();
    let proof = key.prove_possession(public.as_raw()).unwrap();
    assert_eq!(
        public.verify(public.as_raw(), &proof),
        Err(VerifyError::Mismatch)
    );

    let signature = key.sign(public.as_raw());
    assert_eq!(
        public.verify_possession(public.as_raw(), &signature),
        Err(VerifyError::Mismatch)
    );
}

#[test]
fn a_proof_can_cover_another_key_only_if_both_are_tz4() {
    let key = SecretKey::generate(Curve::Bls12_381).unwrap();
    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    let possession =
        ProofOfPossession::new(key.public_key(), Some(other.public_key().clone())).unwrap();
    assert_eq!(possession.bytes(), other.public_key().as_raw());

    let proof = key.prove_possession(possession.bytes()).unwrap();
    key.public_key()
        .verify_possession(possession.bytes(), &proof)
        .unwrap();
    other
        .public_key()
        .verify_possession(possession.bytes(), &proof)
        .unwrap_err();

    let tz1 = SecretKey::generate(Curve::Ed25519).unwrap();
    assert_eq!(ProofOfPossession::new(tz1.public_key(), None), None);
    assert_eq!(
        ProofOfPossession::new(key.public_key(), Some(tz1.public_key().clone())),
        None
    );
    assert_eq!(tz1.prove_possession(possession.bytes()), None);
}

#[test]
fn the_authentication_message_matches_octez() {
    for entry in cases::group("authentications") {
        let key: PublicKeyHash = text(&entry, "request_pkh").parse().unwrap();
        let message = authentication::authentication_message(&key, &bytes(&entry, "data_hex"));
        assert_eq!(message, bytes(&entry, "bytes_to_sign_hex"));

        let client = SecretKey::parse(text(&entry, "client_secret")).unwrap();
        assert_eq!(client.public_key().to_string(), text(&entry, "client_key"));
        assert_eq!(
            client.sign(&message).to_string(),
            text(&entry, "authentication")
        );
    }
}

#[test]
fn a_block_hash_covers_the_signature() {
    for entry in cases::group("block_hashes") {
        let header = bytes(&entry, "signed_header_hex");
        let hash = |bytes: &[u8]| cases::to_base58(&[0x01, 0x34], Digest::of(bytes).as_bytes());
        assert_eq!(hash(&header), text(&entry, "block_hash"));
        let unsigned = &header[..header.len() - 64];
        assert_eq!(hash(unsigned), text(&entry, "hash_of_unsigned_part"));
    }
}
