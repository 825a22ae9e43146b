//! Checks that a consensus message no longer decodes once it's truncated or extended.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tezos::Curve;
use tezos::message::SignableMessage;

fuzz_target!(|message: &[u8]| {
    for curve in Curve::ALL {
        let decoded = SignableMessage::decode(*curve, message.to_vec());
        let Ok(SignableMessage::Consensus(consensus)) = decoded else {
            continue;
        };
        assert_eq!(consensus.bytes(), message);

        for end in 0..message.len() {
            let truncated = SignableMessage::decode(*curve, message[..end].to_vec());
            assert!(truncated.is_err(), "cut at {end}");
        }
        for extra in 0..=u8::MAX {
            let extended = SignableMessage::decode(*curve, [message, &[extra]].concat());
            assert!(extended.is_err(), "one byte longer: {extra}");
        }
    }
});
