//! The wire format of requests and responses between nodes.
//!
//! | Field        | Bytes | Meaning                                            |
//! |--------------|-------|----------------------------------------------------|
//! | Length       | 4     | The size of the body                               |
//! | Format       | 2     | The sender's protocol version                      |
//! | Code         | 1     | The kind of a request, or the status of a response |
//! | ID           | 4     | Chosen by the client, and echoed in the response   |
//! | Boot counter | 8     | With the nonce, identifies the sending process     |
//! | Boot nonce   | 16    |                                                    |
//! | Body         | Any   |                                                    |
//!
//! Integers are little-endian. The header must stay the same in every format, so that a node can
//! skip a frame from an incompatible version and respond with a clear error.

use std::io;

use raft_store::codec::MAX_FRAME;
use raft_store::hello::Boot;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink};

use super::FORMAT;
use super::transport::{CallError, PeerMessage, RequestKind, SNAPSHOT_MAX};

/// The code of each request. A code never changes, and is never reused.
const REQUEST_CODES: [(RequestKind, u8); 8] = [
    (RequestKind::Hello, 0),
    (RequestKind::Raft, 1),
    (RequestKind::Snapshot, 2),
    (RequestKind::Forward, 3),
    (RequestKind::Join, 4),
    (RequestKind::Watch, 5),
    // Code 6 is retired.
    (RequestKind::Announcement, 7),
    (RequestKind::HelloDelta, 8),
];

// Response codes. The body of an error response is the error's text.
const OK: u8 = 0;
const NOT_HANDLED: u8 = 1;
const UNKNOWN: u8 = 2;

/// The size limit for the requests that nodes outside the cluster can send.
const DISCOVERY_BODY_MAX: usize = 512 * 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) length: usize,
    format: u16,
    code: u8,
    pub(super) id: u32,
    pub(super) boot: Boot,
}

impl Header {
    pub(super) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let length = reader.read_u32_le().await?;
        let format = reader.read_u16_le().await?;
        let code = reader.read_u8().await?;
        let id = reader.read_u32_le().await?;
        let counter = reader.read_u64_le().await?;
        let mut nonce = [0; 16];
        reader.read_exact(&mut nonce).await?;

        Ok(Self {
            length: usize::try_from(length).map_err(io::Error::other)?,
            format,
            code,
            id,
            boot: Boot { counter, nonce },
        })
    }

    /// Validates this as the header of a request. The error text is meant for the sender.
    pub(super) fn request_kind(&self) -> Result<RequestKind, String> {
        if self.format != FORMAT {
            return Err(format!(
                "the message has peer format {}, but this node (quorate {}) uses format {FORMAT}; \
                 run the same version on all nodes",
                self.format,
                env!("CARGO_PKG_VERSION")
            ));
        }

        let Some(&(kind, _)) = REQUEST_CODES.iter().find(|(_, code)| *code == self.code) else {
            return Err(format!("unknown request code {}", self.code));
        };
        if self.length > body_max(kind) {
            return Err(format!("a request of {} bytes is too large", self.length));
        }
        Ok(kind)
    }

    pub(super) async fn read_body(
        &self,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Vec<u8>> {
        // Don't let the header alone cause a huge allocation. The buffer grows as data arrives.
        let mut body = Vec::with_capacity(self.length.min(MAX_FRAME));
        let length = u64::try_from(self.length).map_err(io::Error::other)?;
        reader.take(length).read_to_end(&mut body).await?;

        if body.len() != self.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(body)
    }

    /// Discards the body of a rejected request, so that the connection remains usable.
    pub(super) async fn skip_body(&self, reader: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        let length = u64::try_from(self.length).map_err(io::Error::other)?;
        copy(&mut reader.take(length), &mut sink()).await?;
        Ok(())
    }

    /// Reads the body of a response. The inner error is one that the peer reported.
    pub(super) async fn read_response(
        &self,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Result<PeerMessage, CallError>> {
        if self.length > MAX_FRAME {
            return Err(io::Error::other(format!(
                "the response exceeds the limit of {MAX_FRAME} bytes"
            )));
        }

        let body = self.read_body(reader).await?;
        if self.code == OK {
            return Ok(Ok(PeerMessage {
                boot: self.boot,
                body,
            }));
        }

        // The text ends up in our log, so reduce it to one printable line.
        let text = tezos::sanitize::single_line(&String::from_utf8_lossy(&body));
        let error = match self.code {
            NOT_HANDLED => CallError::not_handled(text),
            // An unfamiliar code doesn't prove that the request had no effect.
            _ => CallError::unknown(text),
        };
        Ok(Err(error))
    }
}

const fn body_max(kind: RequestKind) -> usize {
    match kind {
        RequestKind::Snapshot => SNAPSHOT_MAX.saturating_add(MAX_FRAME),
        RequestKind::Hello | RequestKind::HelloDelta | RequestKind::Raft | RequestKind::Forward => {
            MAX_FRAME
        }
        RequestKind::Announcement => DISCOVERY_BODY_MAX,
        RequestKind::Join | RequestKind::Watch => 0,
    }
}

pub(super) async fn write_request(
    writer: &mut (impl AsyncWrite + Unpin),
    id: u32,
    kind: RequestKind,
    message: &PeerMessage,
) -> io::Result<()> {
    let code = REQUEST_CODES
        .iter()
        .find(|(candidate, _)| *candidate == kind)
        // A kind that is missing from the array gets a code that the peer rejects as unknown.
        .map_or(u8::MAX, |(_, code)| *code);
    write_frame(writer, code, id, message.boot, &message.body).await
}

pub(super) async fn write_response(
    writer: &mut (impl AsyncWrite + Unpin),
    id: u32,
    response: &Result<PeerMessage, CallError>,
) -> io::Result<()> {
    let (code, boot, body) = match response {
        Ok(message) => (OK, message.boot, message.body.as_slice()),
        Err(CallError::NotHandled(failure)) => {
            (NOT_HANDLED, Boot::default(), failure.text.as_bytes())
        }
        Err(CallError::Unknown(failure)) => (UNKNOWN, Boot::default(), failure.text.as_bytes()),
    };
    write_frame(writer, code, id, boot, body).await
}

async fn write_frame(
    writer: &mut (impl AsyncWrite + Unpin),
    code: u8,
    id: u32,
    boot: Boot,
    body: &[u8],
) -> io::Result<()> {
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;

    writer.write_u32_le(length).await?;
    writer.write_u16_le(FORMAT).await?;
    writer.write_u8(code).await?;
    writer.write_u32_le(id).await?;
    writer.write_u64_le(boot.counter).await?;
    writer.write_all(&boot.nonce).await?;
    writer.write_all(body).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two nodes of the same build would agree on any numbering, so no other test notices a change.
    #[tokio::test]
    async fn request_codes_never_change_r34() {
        let message = PeerMessage {
            boot: Boot::default(),
            body: Vec::new(),
        };

        for (kind, code) in [
            (RequestKind::Hello, 0),
            (RequestKind::Raft, 1),
            (RequestKind::Snapshot, 2),
            (RequestKind::Forward, 3),
            (RequestKind::Join, 4),
            (RequestKind::Watch, 5),
            (RequestKind::Announcement, 7),
            (RequestKind::HelloDelta, 8),
        ] {
            let mut frame = Vec::new();
            write_request(&mut frame, 1, kind, &message).await.unwrap();

            let header = Header::read(&mut frame.as_slice()).await.unwrap();
            assert_eq!((header.code, header.request_kind()), (code, Ok(kind)));
        }
    }
}
