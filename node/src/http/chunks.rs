//! Detects an oversized chunked body before its data arrives.
//!
//! hyper doesn't expose a chunk's declared size, and simply waits for that many bytes. To reject
//! such a request early, [`ChunkObserver`] observes the bytes on their way to hyper. It never
//! modifies them, so hyper alone decides where a request begins and ends.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;

/// The total size that the current request's chunks have declared. Handlers receive this as a
/// request extension.
#[derive(Clone, Debug)]
pub struct DeclaredSize(watch::Receiver<usize>);

impl DeclaredSize {
    /// Waits until the size exceeds `bytes_max`. Returns `None` if the connection closes first.
    pub async fn exceeds(mut self, bytes_max: usize) -> Option<usize> {
        let size = self.0.wait_for(|bytes| *bytes > bytes_max).await.ok()?;
        Some(*size)
    }
}

/// Wraps the read half of a connection and publishes its [`DeclaredSize`].
#[derive(Debug)]
pub(super) struct ChunkObserver<S> {
    stream: S,
    parser: FramingParser,
    declared_size: watch::Sender<usize>,
}

impl<S> ChunkObserver<S> {
    pub(super) fn new(stream: S) -> (Self, DeclaredSize) {
        let (declared_size, receiver) = watch::channel(0);
        let chunks = Self {
            stream,
            parser: FramingParser::default(),
            declared_size,
        };
        (chunks, DeclaredSize(receiver))
    }

    /// Notifies only on a change. The handler runs in the same task as this reader, so notifying on
    /// every poll would make that task spin.
    fn publish(&self, bytes: usize) {
        self.declared_size
            .send_if_modified(|old| std::mem::replace(old, bytes) != bytes);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ChunkObserver<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // hyper reads only after consuming its buffer, so it has now caught up with our parser.
        self.publish(self.parser.declared_size);
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;

        // The new bytes may span several pipelined requests. Withhold the size until hyper catches
        // up again, so that it isn't attributed to an earlier request.
        self.publish(0);
        for byte in buffer.filled().iter().skip(before) {
            self.parser.advance(*byte);
        }
        Poll::Ready(Ok(()))
    }
}

/// Parses just enough HTTP/1.1 to find the chunk sizes in a stream of requests.
#[derive(Debug, Default)]
struct FramingParser {
    /// The start of the current line, in lower case.
    line: String,
    /// The number of body bytes left before the next line.
    skip: usize,
    /// The `Content-Length` of the request whose headers are being read.
    content_length: usize,
    chunked: bool,
    /// Whether the headers have ended and each line is now a chunk size.
    in_chunks: bool,
    declared_size: usize,
}

/// Longer lines are truncated, which leaves plenty of room for a size.
const LINE_BYTES_MAX: usize = 64;

impl FramingParser {
    fn advance(&mut self, byte: u8) {
        if let Some(rest) = self.skip.checked_sub(1) {
            self.skip = rest;
        } else if byte == b'\n' {
            self.end_line();
            self.line.clear();
        } else if self.line.len() < LINE_BYTES_MAX {
            self.line.push(byte.to_ascii_lowercase().into());
        }
    }

    fn end_line(&mut self) {
        let line = self.line.trim();
        if self.in_chunks {
            let digits = line.split([';', ' ', '\t']).next().unwrap_or_default();
            match usize::from_str_radix(digits, 16) {
                // Trailers follow the last chunk. They look like headers without a body.
                Ok(0) | Err(_) => *self = Self::default(),
                Ok(size) => {
                    self.declared_size = self.declared_size.saturating_add(size);
                    self.skip = size.saturating_add("\r\n".len());
                }
            }
        } else if let Some(content_length) = line.strip_prefix("content-length:") {
            self.content_length = content_length.trim().parse().unwrap_or_default();
        } else if line.starts_with("transfer-encoding:") {
            self.chunked = true;
        } else if line.is_empty() && self.chunked {
            self.in_chunks = true;
        } else if line.is_empty() {
            self.skip = std::mem::take(&mut self.content_length);
        }
    }
}
