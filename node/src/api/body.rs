//! Reads the body of a request, with limits for its size and time.

use axum::body::{Body, HttpBody as _};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::{Request, header};
use raft_store::runtime;
use tokio::time::timeout;

use super::error::RequestError;
use crate::config::Limits;
use crate::http::DeclaredSize;

/// Reads the whole body. One that is too large by its headers or the size of a chunk is not read.
pub(crate) async fn read(request: Request<Body>, limits: &Limits) -> Result<Bytes, RequestError> {
    let bytes_max = limits.body_bytes_max;
    let declared_size = usize::try_from(request.body().size_hint().lower()).unwrap_or(usize::MAX);
    if declared_size > bytes_max {
        discard(request, limits);
        return Err(RequestError::BodyTooLarge(bytes_max));
    }
    let chunks = request.extensions().get::<DeclaredSize>().cloned();
    let mut body = request.into_body();
    let read = tokio::select! {
        biased;
        read = timeout(limits.body_time, collect(&mut body, bytes_max)) => {
            read.unwrap_or(Err(RequestError::BodyTimeout(limits.body_time)))
        }
        Some(_) = async { chunks?.exceeds(bytes_max).await } => Err(RequestError::BodyTooLarge(bytes_max)),
    };
    if let Err(RequestError::BodyTooLarge(_)) = read {
        drain(body, limits);
    }
    read
}

async fn collect(body: &mut Body, bytes_max: usize) -> Result<Bytes, RequestError> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| RequestError::UnreadableBody(error.to_string()))?;
        bytes.extend_from_slice(frame.data_ref().unwrap_or(&Bytes::new()));
        if bytes.len() > bytes_max {
            return Err(RequestError::BodyTooLarge(bytes_max));
        }
    }
    Ok(bytes.freeze())
}

/// Discards the body of a request that gets an error response, unless the client waits for
/// `100 Continue`. Such a client sends no body after the response.
pub(crate) fn discard(request: Request<Body>, limits: &Limits) {
    if !request.headers().contains_key(header::EXPECT) {
        drain(request.into_body(), limits);
    }
}

/// Reads the rest of a body while the error response is sent. Closing a socket with unread bytes would
/// reset the connection, and the client might not get the response.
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
