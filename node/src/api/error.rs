//! Errors for invalid requests to the signer API. The HTTP statuses match octez-signer's.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use tezos::PublicKeyHash;

use crate::request::reply::error_trace;

pub(super) type HttpResponse = Response<Full<Bytes>>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(
        "no such path; use {base_path}/keys/tz..., {base_path}/authorized_keys, \
         {base_path}/known_keys or {base_path}/bls_prove_possession/tz4..."
    )]
    NoRoute { base_path: String },
    #[error("method not allowed; use {}", allowed.replace(", ", " or "))]
    Method { allowed: &'static str },
    /// octez-signer doesn't implement `HEAD` either.
    #[error("HEAD requests are not supported; use GET")]
    Head,
    /// The body isn't JSON. Accepting forms would let any web page post to a local signer.
    #[error(
        "the content type of the request is not JSON; send the header `Content-Type: \
         application/json` (with curl: -H 'Content-Type: application/json')"
    )]
    ContentType,
    #[error(
        "this signer only responds with JSON; send the header `Accept: application/json`, or omit \
         it"
    )]
    NotAcceptable,
    /// The message starts with octez-signer's wording for the same error.
    #[error("{0}")]
    Malformed(String),
    /// The route is disabled in the configuration.
    #[error("{text} Set `{setting} = true` under `[signer]` in node.toml to allow it")]
    Disabled {
        /// octez-signer's wording.
        text: &'static str,
        /// The setting that enables the route.
        setting: &'static str,
    },
    /// `POST /key_proof/<pkh>`, with which octez-client asks for a registration proof. We don't
    /// serve it, because the client would choose the delegate that can register our key.
    #[error(
        "Quorate gives this proof only to its operator. Run `quorate key prove-possession {0} \
         --baker ADDRESS` on a node, and pass its output to octez-client with --consensus-key-pop \
         or --companion-key-pop"
    )]
    KeyProof(PublicKeyHash),
    /// A connection test such as `octez-client sign bytes 0x03`. This is a 403, because Octez
    /// reports a 400 as a bug of its own.
    #[error(
        "the connection to Quorate works, and the key is enrolled. These test bytes are not a \
         valid operation, so they were not signed; to test signing, run `octez-client sign message \
         test for ALIAS`"
    )]
    TestMessage,
    #[error(
        "the request body is longer than {0} bytes; send one message to sign, or raise \
         `signer.limits.body_bytes_max` in node.toml"
    )]
    BodyTooLarge(usize),
    #[error(
        "the request body took longer than {} ms; check the network between the baker and this \
         node",
        .0.as_millis()
    )]
    BodyTimeout(Duration),
    /// The connection was closed, or the transfer encoding is invalid.
    #[error("Failed to parse the request body: {0}")]
    UnreadableBody(String),
}

impl RequestError {
    pub(crate) fn to_response(&self) -> HttpResponse {
        let status = match self {
            Self::NoRoute { .. } => StatusCode::NOT_FOUND,
            Self::Method { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::Head => StatusCode::NOT_IMPLEMENTED,
            Self::ContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::Malformed(_) | Self::UnreadableBody(_) => StatusCode::BAD_REQUEST,
            Self::Disabled { .. } | Self::KeyProof(_) | Self::TestMessage => StatusCode::FORBIDDEN,
            Self::BodyTooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BodyTimeout(_) => StatusCode::REQUEST_TIMEOUT,
        };

        let mut response = error_trace(status, &self.to_string());
        let headers = response.headers_mut();
        if let Self::Method { allowed } = self {
            headers.insert(header::ALLOW, HeaderValue::from_static(allowed));
        }
        // The rest of the body may still arrive, so the connection can't be reused.
        if matches!(
            self,
            Self::BodyTooLarge(_) | Self::BodyTimeout(_) | Self::UnreadableBody(_)
        ) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
