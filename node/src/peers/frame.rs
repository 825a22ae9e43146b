//! The frames in which requests and responses travel between two nodes.
//!
//! `length of the body (4) | format (2) | code (1) | id (4) | boot: counter (8), nonce (16) | body`,
//! with little-endian numbers. A response has the id of its request. All fields before the body stay the
//! same in every format, so a node of another version gets a clear error.

use std::io;

use raft_store::codec::MAX_FRAME;
use raft_store::hello::Boot;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink};

use super::FORMAT;
use super::link::SNAPSHOT_MAX;
use super::transport::{CallError, PeerMessage, RequestKind};

/// What comes before the body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) length: usize,
    pub(super) format: u16,
    pub(super) code: u8,
    pub(super) id: u32,
    pub(super) boot: Boot,
}

/// Requests by code.
const KINDS: [RequestKind; 9] = [
    RequestKind::Hello,
    RequestKind::Raft,
    RequestKind::Snapshot,
    RequestKind::Forward,
    RequestKind::Join,
    RequestKind::Watch,
    RequestKind::Stop,
    RequestKind::Card,
    RequestKind::HelloDelta,
];

/// The maximum size of what a stranger may send.
const STRANGER_MAX: usize = 512 * 1024;

/// The codes of responses.
const OK: u8 = 0;
const NOT_HANDLED: u8 = 1;
const UNKNOWN: u8 = 2;

impl RequestKind {
    /// Returns the maximum size of the body.
    const fn body_max(self) -> usize {
        match self {
            Self::Snapshot => SNAPSHOT_MAX.saturating_add(MAX_FRAME),
            Self::Hello | Self::HelloDelta | Self::Raft | Self::Forward => MAX_FRAME,
            Self::Stop | Self::Card => STRANGER_MAX,
            Self::Join | Self::Watch => 0,
        }
    }
}

impl Header {
    /// Reads the next head.
    pub(super) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let length = from.read_u32_le().await?;
        let (format, code) = (from.read_u16_le().await?, from.read_u8().await?);
        let (id, counter) = (from.read_u32_le().await?, from.read_u64_le().await?);
        let mut nonce = [0; 16];
        from.read_exact(&mut nonce).await?;
        Ok(Self {
            length: usize::try_from(length).map_err(io::Error::other)?,
            format,
            code,
            id,
            boot: Boot { counter, nonce },
        })
    }

    /// Returns the kind of a request, or why the frame is none.
    pub(super) fn request_kind(&self) -> Result<RequestKind, String> {
        if self.format != FORMAT {
            return Err(format!(
                "the message has peer format {}, but this node (quorate {}) uses format {FORMAT}; run \
                 the same version on all nodes",
                self.format,
                env!("CARGO_PKG_VERSION")
            ));
        }
        let kind = KINDS.get(usize::from(self.code)).copied();
        let kind = kind.ok_or_else(|| format!("there is no request {}", self.code))?;
        match self.length <= kind.body_max() {
            true => Ok(kind),
            false => Err(format!("a request of {} bytes is too large", self.length)),
        }
    }

    /// Reads the body. The memory grows with what arrives.
    pub(super) async fn body(&self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
        let mut body = Vec::with_capacity(self.length.min(MAX_FRAME));
        let length = u64::try_from(self.length).map_err(io::Error::other)?;
        from.take(length).read_to_end(&mut body).await?;
        match body.len() == self.length {
            true => Ok(body),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// Reads the body of a rejected request, and forgets it.
    pub(super) async fn skip_body(&self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        let length = u64::try_from(self.length).map_err(io::Error::other)?;
        copy(&mut from.take(length), &mut sink()).await.map(drop)
    }

    /// Reads the rest of a response.
    pub(super) async fn response(
        &self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Result<PeerMessage, CallError>> {
        if self.length > MAX_FRAME {
            return Err(io::Error::other(format!(
                "it is larger than {MAX_FRAME} bytes"
            )));
        }
        let body = self.body(from).await?;
        let text = |body| tezos::printed::line(&String::from_utf8_lossy(body));
        Ok(match self.code {
            OK => Ok(PeerMessage {
                boot: self.boot,
                body,
            }),
            NOT_HANDLED => Err(CallError::NotHandled(text(&body))),
            _ => Err(CallError::Unknown(text(&body))),
        })
    }
}

pub(super) async fn write_request(
    to: &mut (impl AsyncWrite + Unpin),
    id: u32,
    kind: RequestKind,
    message: &PeerMessage,
) -> io::Result<()> {
    let code = KINDS.iter().position(|other| *other == kind);
    let code = code.and_then(|code| u8::try_from(code).ok());
    write(to, code.unwrap_or(u8::MAX), id, message.boot, &message.body).await
}

pub(super) async fn write_response(
    to: &mut (impl AsyncWrite + Unpin),
    id: u32,
    response: &Result<PeerMessage, CallError>,
) -> io::Result<()> {
    let nobody = Boot::default();
    let (code, boot, body) = match response {
        Ok(message) => (OK, message.boot, message.body.as_slice()),
        Err(CallError::NotHandled(text)) => (NOT_HANDLED, nobody, text.as_bytes()),
        Err(CallError::Unknown(text)) => (UNKNOWN, nobody, text.as_bytes()),
    };
    write(to, code, id, boot, body).await
}

async fn write(
    to: &mut (impl AsyncWrite + Unpin),
    code: u8,
    id: u32,
    boot: Boot,
    body: &[u8],
) -> io::Result<()> {
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    to.write_u32_le(length).await?;
    to.write_u16_le(FORMAT).await?;
    to.write_u8(code).await?;
    to.write_u32_le(id).await?;
    to.write_u64_le(boot.counter).await?;
    to.write_all(&boot.nonce).await?;
    to.write_all(body).await
}
