//! A block or attestation cannot be decoded if bytes are missing or added.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tezos::Curve;
use tezos::message::SignableMessage;

fuzz_target!(|message: &[u8]| {
    for curve in Curve::ALL {
        let Ok(SignableMessage::Consensus(whole)) = SignableMessage::decode(*curve, message.to_vec()) else {
            continue;
        };
        for end in 0..message.len() {
            assert!(SignableMessage::decode(*curve, message[..end].to_vec()).is_err(), "cut at {end}");
        }
        for more in 0..=u8::MAX {
            let longer = [message, &[more]].concat();
            assert!(SignableMessage::decode(*curve, longer).is_err(), "one byte longer: {more}");
        }
        assert_eq!(whole.bytes(), message);
    }
});
