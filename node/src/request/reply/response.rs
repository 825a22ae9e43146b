//! Builds HTTP responses in the formats that octez-signer uses.
//!
//! Every body has a known length, so the server can send it with the headers in a single write.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use serde_json::json;

/// Creates an *error trace*, Octez's JSON format for RPC errors. Octez shows `message` to the user.
pub(crate) fn error_trace(status: StatusCode, message: &str) -> Response<Full<Bytes>> {
    // Octez classifies its generic `failure` error as "temporary". We use it for every error, so it
    // doesn't mean that a retry will succeed.
    let trace = json!([{ "kind": "temporary", "id": "failure", "msg": message }]);
    json(status, &trace)
}

/// Creates a response with minified JSON and a trailing newline.
pub(crate) fn json(status: StatusCode, value: &serde_json::Value) -> Response<Full<Bytes>> {
    text(status, "application/json", format!("{value}\n"))
}

pub(crate) fn text(
    status: StatusCode,
    content_type: &'static str,
    body: String,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn empty(status: StatusCode) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::new()));
    *response.status_mut() = status;
    response
}
