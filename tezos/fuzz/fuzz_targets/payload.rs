//! Checks that decoding never panics, and that a decoded message preserves the input bytes.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tezos::message::SignableMessage;
use tezos::{Curve, Digest};

fuzz_target!(|message: &[u8]| {
    for curve in Curve::ALL {
        match SignableMessage::decode(*curve, message.to_vec()) {
            Ok(decoded) => {
                assert_eq!(decoded.bytes(), message);
                assert_eq!(decoded.digest(), Digest::of(message));
                if let SignableMessage::Operation(operation) = decoded {
                    // Adding up the fees must not overflow.
                    std::hint::black_box(operation.total_fee());
                }
            }
            Err(refused) => assert!(!refused.to_string().is_empty()),
        }
    }
});
