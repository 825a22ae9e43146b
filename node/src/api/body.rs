//! Reads request bodies within the configured size limit and timeout.

use axum::body::{Body, HttpBody as _};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::{Request, header};
use raft_store::runtime;
use tokio::time::timeout;

use super::error::RequestError;
use crate::config::Limits;

/// Reads the whole body. Fails early if `Content-Length` exceeds the limit.
pub(crate) async fn read(request: Request<Body>, limits: &Limits) -> Result<Bytes, RequestError> {
    let bytes_max = limits.body_bytes_max;
    let declared_size = usize::try_from(request.body().size_hint().lower()).unwrap_or(usize::MAX);
    if declared_size > bytes_max {
        discard(request, limits);
        return Err(RequestError::BodyTooLarge(bytes_max));
    }

    let mut body = request.into_body();
    let result = timeout(limits.body_time, collect(&mut body, bytes_max))
        .await
        .unwrap_or(Err(RequestError::BodyTimeout(limits.body_time)));
    if let Err(RequestError::BodyTooLarge(_)) = result {
        drain(body, limits);
    }
    result
}

async fn collect(body: &mut Body, bytes_max: usize) -> Result<Bytes, RequestError> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| RequestError::UnreadableBody(error.to_string()))?;
        if let Some(data) = frame.data_ref() {
            bytes.extend_from_slice(data);
        }
        if bytes.len() > bytes_max {
            return Err(RequestError::BodyTooLarge(bytes_max));
        }
    }
    Ok(bytes.freeze())
}

/// Discards the body of a rejected request. A client that is waiting for `100 Continue` won't send
/// one.
pub(crate) fn discard(request: Request<Body>, limits: &Limits) {
    if !request.headers().contains_key(header::EXPECT) {
        drain(request.into_body(), limits);
    }
}

/// Reads the rest of a body while the error response is sent. Closing a socket with unread bytes
/// would reset the connection, and the client might not get the response.
fn drain(mut body: Body, limits: &Limits) {
    if body.is_end_stream() {
        return;
    }

    runtime::spawn(timeout(limits.body_time, async move {
        let mut length: usize = 0;
        while let Some(Ok(frame)) = body.frame().await
            && length <= DISCARDED_BYTES_MAX
        {
            length = length.saturating_add(frame.data_ref().map_or(0, Bytes::len));
        }
    }));
}

/// How much of a body is discarded before the connection is closed.
const DISCARDED_BYTES_MAX: usize = 1024 * 1024;
