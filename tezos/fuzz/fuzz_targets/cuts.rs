//! Checks that truncating or extending a consensus message never changes how it's read. Only a
//! block can still decode, and then conflicts with the original.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tezos::message::SignableMessage;
use tezos::{Curve, Kind};

fuzz_target!(|message: &[u8]| {
    for curve in Curve::ALL {
        let decoded = SignableMessage::decode(*curve, message.to_vec());
        let Ok(SignableMessage::Consensus(consensus)) = decoded else {
            continue;
        };
        assert_eq!(consensus.bytes(), message);

        let truncated = (0..message.len()).map(|end| message[..end].to_vec());
        let extended = (0..=u8::MAX).map(|extra| [message, &[extra]].concat());
        for bytes in truncated.chain(extended) {
            let Ok(changed) = SignableMessage::decode(*curve, bytes) else {
                continue;
            };
            let SignableMessage::Consensus(changed) = changed else {
                panic!("decoded as an operation");
            };

            assert_eq!(changed.kind(), Kind::Block);
            assert_eq!(changed.chain(), consensus.chain());
            assert_eq!(changed.level_round(), consensus.level_round());
            assert_ne!(changed.digest(), consensus.digest());
        }
    }
});
