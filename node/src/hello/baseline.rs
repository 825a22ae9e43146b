//! Compresses an exchange of hellos against the previous one.
//!
//! Consecutive hellos are nearly identical, so both ends remember the last request and reply, and
//! send only a [`Delta`] of each. A request names its baseline by digest. If the responder has a
//! different one, because a message was lost, duplicated or delayed, or because it has restarted,
//! it rejects the request and the caller sends it in full.
//!
//! **Invariant:** the receiver gets exactly the bytes that the sender encoded, or an error.
//! Compression never makes a part of a hello stale.

use raft_store::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use tezos::Digest;

use super::delta::{Delta, DeltaError};

/// The encoded request and reply of a completed exchange.
#[derive(Debug)]
pub(crate) struct Baseline {
    digest: Digest,
    request: Vec<u8>,
    reply: Vec<u8>,
}

#[derive(Deserialize, Serialize)]
struct CompressedRequest {
    baseline: Digest,
    delta: Delta,
    padding: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ExpandError {
    #[error("the status message is based on an unknown exchange")]
    UnknownBaseline,
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Delta(#[from] DeltaError),
}

impl Baseline {
    pub(crate) fn new(request: Vec<u8>, reply: Vec<u8>) -> Self {
        let digest = Digest::of([Digest::of(&request).0, Digest::of(&reply).0].as_flattened());
        Self {
            digest,
            request,
            reply,
        }
    }

    /// Compresses a request, and pads the result to at least `min_length` bytes.
    pub(crate) fn compress_request(
        &self,
        request: &[u8],
        min_length: usize,
    ) -> Result<Vec<u8>, CodecError> {
        let delta = Delta::between(&self.request, request);
        let mut compressed = CompressedRequest {
            baseline: self.digest,
            delta,
            padding: Vec::new(),
        };
        compressed.padding = vec![0; min_length.saturating_sub(codec::encode(&compressed)?.len())];
        codec::encode(&compressed)
    }

    pub(crate) fn expand_request(&self, body: &[u8]) -> Result<Vec<u8>, ExpandError> {
        let compressed: CompressedRequest = codec::decode(body)?;
        if compressed.baseline != self.digest {
            return Err(ExpandError::UnknownBaseline);
        }
        Ok(compressed.delta.apply(&self.request)?)
    }

    pub(crate) fn compress_reply(&self, reply: &[u8]) -> Result<Vec<u8>, CodecError> {
        codec::encode(&Delta::between(&self.reply, reply))
    }

    pub(crate) fn expand_reply(&self, body: &[u8]) -> Result<Vec<u8>, ExpandError> {
        Ok(codec::decode::<Delta>(body)?.apply(&self.reply)?)
    }
}
