//! Adds a body to the errors that hyper sends itself.
//!
//! When hyper can't parse a request head, it responds with an empty 400, 414 or 431, and offers no
//! way to customize that. [`ParseErrors`] therefore rewrites these responses as they're written.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use hyper::rt::{Read, ReadBufCursor, Write};

use crate::request::reply::error_trace_body;

/// Wraps a connection to give hyper's own error responses a JSON body.
#[derive(Debug)]
pub(super) struct ParseErrors<S> {
    stream: S,
    /// The unsent part of a rewritten response. It can wait for the next flush, because no other
    /// response follows it.
    error: Bytes,
}

impl<S> ParseErrors<S> {
    pub(super) const fn new(stream: S) -> Self {
        Self {
            stream,
            error: Bytes::new(),
        }
    }
}

/// Rewrites `written` if it is one of hyper's errors. Our handlers never send these statuses with
/// an empty body, so their responses can't be mistaken for one.
fn with_body(written: &[u8]) -> Option<Bytes> {
    // The status code follows "HTTP/1.1 ".
    let message = match written.get(9..12)? {
        b"400" => {
            "the request is not valid HTTP/1.1; check the client and any proxy in front of this \
             node"
        }
        b"414" => "the URL is too long; check the signer URL that the client uses",
        b"431" => "the request headers are too large; send fewer or shorter headers",
        _ => return None,
    };

    let head = std::str::from_utf8(written).ok()?;
    let (before, after) = head.split_once("content-length: 0\r\n")?;
    let body = format!("{}\n", error_trace_body(message));
    let length = body.len();
    let response = format!(
        "{before}content-type: application/json\r\ncontent-length: {length}\r\n{after}{body}"
    );
    Some(response.into())
}

impl<S: Write + Unpin> Write for ParseErrors<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(error) = with_body(bytes) {
            self.error = error;
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, error } = self.get_mut();
        while error.has_remaining() {
            match ready!(Pin::new(&mut *stream).poll_write(context, error))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => error.advance(written),
            }
        }
        Pin::new(stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: Read + Unpin> Read for ParseErrors<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}
