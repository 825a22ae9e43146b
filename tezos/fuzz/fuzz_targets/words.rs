//! Checks that any text that parses is its value's canonical encoding, apart from surrounding
//! spaces and quotes.
//!
//! Random text is rarely valid Base58Check, so the input also serves as the raw bytes of keys and
//! signatures.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tezos::user_input::trim;
use tezos::{
    ChainId, Curve, Digest, EncryptedSecretKey, PublicKey, PublicKeyHash, SecretKey, Signature,
};

macro_rules! assert_canonical {
    ($text:expr; $($parsed:ty),+) => {$(
        if let Ok(value) = $text.parse::<$parsed>() {
            assert_eq!(value.to_string(), trim($text));
        }
    )+};
}

fuzz_target!(|bytes: &[u8]| {
    if let Ok(text) = std::str::from_utf8(bytes) {
        assert_canonical!(text; PublicKey, PublicKeyHash, Signature, Digest);
        if !trim(text).eq_ignore_ascii_case("mainnet") {
            assert_canonical!(text; ChainId);
        }
        if let Ok(encrypted) = text.parse::<EncryptedSecretKey>() {
            assert_eq!(
                encrypted.to_string().trim_start_matches("encrypted:"),
                trim(text.trim_start_matches("encrypted:"))
            );
        }
        if let Ok(secret) = SecretKey::parse(text) {
            assert!(
                SecretKey::parse(&secret.reveal())
                    .is_ok_and(|same| same.public_key() == secret.public_key())
            );
        }
    }

    for curve in Curve::ALL {
        if let Ok(key) = PublicKey::from_raw(*curve, bytes) {
            assert_eq!(key.as_raw(), bytes);
            assert_eq!(key.to_string().parse::<PublicKey>().as_ref(), Ok(&key));
        }
        if let Ok(signature) = Signature::from_raw(*curve, bytes) {
            assert_eq!(signature.as_raw(), bytes);
            let low = signature.normalized();
            assert_eq!(low.clone().normalized(), low);
        }
    }
});
