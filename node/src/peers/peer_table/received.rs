//! A peer status message (hello) as it is sent over the wire, and as it is used after decoding.

use std::sync::Arc;

use raft_store::hello::Hello;
use serde::{Deserialize, Serialize};

use crate::hello::{DecodeErrors, Extensions};

/// A hello with a sequence number. Hellos can arrive out of order, and without the number, an older
/// one would suggest that its sender has lost data.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NumberedHello {
    /// Starts at 1 each time the sender boots.
    pub sequence: u64,
    pub hello: Hello,
}

impl NumberedHello {
    /// Decodes the extensions of a hello that has just arrived.
    pub(crate) fn decode(self) -> ReceivedHello {
        let (extensions, errors) = Extensions::decode(&self.hello.raw_extensions);
        ReceivedHello {
            sequence: self.sequence,
            hello: self.hello,
            extensions: Arc::new(extensions),
            errors,
        }
    }
}

/// A peer's hello with its decoded extensions.
#[derive(Debug)]
pub(crate) struct ReceivedHello {
    pub(super) sequence: u64,
    pub(crate) hello: Hello,
    pub(crate) extensions: Arc<Extensions>,
    /// The extensions that were malformed, and are treated as absent.
    pub(super) errors: DecodeErrors,
}
