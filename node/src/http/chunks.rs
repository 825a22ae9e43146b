//! Notices chunks that announce more than a body may have.
//!
//! hyper does not pass on the size of a chunk, and waits for its bytes. So [`ChunkObserver`] follows the
//! requests on their way to hyper. It changes no byte, and hyper alone decides what a request is.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;

/// How many bytes the chunks of the request that hyper waits for have announced. An extension of each request.
#[derive(Clone, Debug)]
pub struct DeclaredSize(watch::Receiver<usize>);

impl DeclaredSize {
    /// Waits until more than `bytes_max` are announced. Returns `None` if the connection ends before.
    pub async fn exceeds(mut self, bytes_max: usize) -> Option<usize> {
        let exceeds = self.0.wait_for(|bytes| *bytes > bytes_max).await;
        exceeds.ok().map(|bytes| *bytes)
    }
}

/// The reading half of a connection.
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

    /// Wakes the request only after a change, because it is in the same task as this reader.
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
        // hyper reads when it has used all earlier bytes. Before that, it may be at an earlier request.
        self.publish(self.parser.declared_size);
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.publish(0);
        for byte in buffer.filled().iter().skip(before) {
            self.parser.advance(*byte);
        }
        Poll::Ready(Ok(()))
    }
}

/// A place in a sequence of requests.
#[derive(Debug, Default)]
struct FramingParser {
    /// The start of the current line, in lower case.
    line: String,
    /// The bytes of a body or chunk before the next line.
    skip: usize,
    /// What the headers so far say about the body.
    content_length: usize,
    chunked: bool,
    /// Whether lines are sizes of chunks, not headers.
    in_chunks: bool,
    declared_size: usize,
}

/// More than a line with a size needs.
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
