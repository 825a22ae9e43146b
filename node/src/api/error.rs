//! The errors of the signer API for invalid requests, with the statuses of octez-signer.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};

use crate::request::reply::trace;

pub(super) type HttpResponse = Response<Full<Bytes>>;

/// Why a request is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    /// 404: no such path.
    #[error(
        "no such path; use {base_path}/keys/tz..., {base_path}/authorized_keys, {base_path}/known_keys or \
         {base_path}/bls_prove_possession/tz4..."
    )]
    NoRoute {
        /// The start of all paths of this signer.
        base_path: String,
    },
    /// 405: the path has other methods.
    #[error("wrong method; use {}", allowed.replace(", ", " or "))]
    Method { allowed: &'static str },
    /// 501, as octez-signer.
    #[error("no HEAD requests; use GET")]
    Head,
    /// 415: the body is not JSON. Any web page could send a form to a signer on the same machine.
    #[error(
        "the content type of the request is not JSON; send the header `Content-Type: application/json` (with curl: \
         -H 'Content-Type: application/json')"
    )]
    ContentType,
    /// 406: the client does not accept JSON.
    #[error(
        "this signer answers in JSON only; send the header `Accept: application/json`, or none"
    )]
    NotAcceptable,
    /// 400: the text starts with that of octez-signer.
    #[error("{0}")]
    Malformed(String),
    /// 403: the configuration disables this route.
    #[error("{text} Set `{setting} = true` under `[signer]` in node.toml to allow it")]
    Disabled {
        /// The text of octez-signer.
        text: &'static str,
        /// The setting that enables it.
        setting: &'static str,
    },
    /// 403: `octez-client sign bytes 0x03`. For a 400, octez would print that it has a bug.
    #[error(
        "the connection to Quorate works, and the key is enrolled. These test bytes are no operation, so they \
         get no signature; to test signing, run `octez-client sign message test for ALIAS`"
    )]
    TestMessage,
    /// 413: the body is larger than this limit, in bytes.
    #[error(
        "the request body is longer than {0} bytes; send one message to sign, or raise \
         `signer.limits.body_bytes_max` in node.toml"
    )]
    BodyTooLarge(usize),
    /// 408: the body did not arrive within this time.
    #[error(
        "the request body took longer than {} ms; check the network between the baker and this node",
        .0.as_millis()
    )]
    BodyTimeout(Duration),
    /// 400: the connection was closed, or the encoding of the body is wrong.
    #[error("Failed to parse the request body: {0}")]
    UnreadableBody(String),
}

impl RequestError {
    pub(crate) fn http(&self) -> HttpResponse {
        let status = match self {
            Self::NoRoute { .. } => StatusCode::NOT_FOUND,
            Self::Method { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::Head => StatusCode::NOT_IMPLEMENTED,
            Self::ContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::Malformed(_) | Self::UnreadableBody(_) => StatusCode::BAD_REQUEST,
            Self::Disabled { .. } | Self::TestMessage => StatusCode::FORBIDDEN,
            Self::BodyTooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BodyTimeout(_) => StatusCode::REQUEST_TIMEOUT,
        };
        let mut response = trace(status, &self.to_string());
        let headers = response.headers_mut();
        if let Self::Method { allowed } = self {
            headers.insert(header::ALLOW, HeaderValue::from_static(allowed));
        }
        // The rest of the body may still come on this connection, so it is closed.
        if matches!(
            self,
            Self::BodyTooLarge(_) | Self::BodyTimeout(_) | Self::UnreadableBody(_)
        ) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
