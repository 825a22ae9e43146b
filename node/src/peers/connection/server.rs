//! The responding end of a peer connection.
//!
//! Requests are handled concurrently within the connection's own task, so closing the connection
//! cancels their handlers.

use std::io;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use raft_store::codec::MAX_FRAME;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter, split,
};
use tokio::sync::mpsc;

use crate::peers::frame::{Header, write_response};
use crate::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind,
};

/// How many requests one connection handles concurrently. Beyond that, it stops reading.
const IN_PROGRESS_MAX: usize = 128;

/// Handles requests from `peer` until it closes the connection.
pub(crate) async fn serve(
    stream: impl AsyncRead + AsyncWrite,
    peer: Peer,
    service: &dyn PeerService,
) -> io::Result<()> {
    // Reading a frame isn't cancel safe, so it has its own loop rather than a branch in the
    // responder's `select!`. The bounded channel between the two applies backpressure.
    let (reader, writer) = split(stream);
    let (sender, receiver) = mpsc::channel(1);

    tokio::select! {
        biased;
        result = read_requests(reader, peer, service, &sender) => result,
        result = respond(writer, peer, service, receiver) => result,
    }
}

/// A frame that needs a response.
struct Incoming {
    id: u32,
    /// The request, or the error with which to reject it.
    request: Result<PeerRequest, CallError>,
}

async fn read_requests(
    reader: impl AsyncRead + Unpin,
    peer: Peer,
    service: &dyn PeerService,
    incoming: &mpsc::Sender<Incoming>,
) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    loop {
        // Closing the connection between frames isn't an error.
        let is_closed = reader.fill_buf().await?.is_empty();
        if is_closed {
            return Ok(());
        }

        let header = Header::read(&mut reader).await?;
        let request = match check_header(&header, peer, service) {
            Ok(kind) => {
                let message = PeerMessage {
                    boot: header.boot,
                    body: header.read_body(&mut reader).await?,
                };
                Ok(PeerRequest { kind, message })
            }
            Err(error) => {
                header.skip_body(&mut reader).await?;
                Err(error)
            }
        };

        let id = header.id;
        incoming.send(Incoming { id, request }).await.ok();
    }
}

fn check_header(
    header: &Header,
    peer: Peer,
    service: &dyn PeerService,
) -> Result<RequestKind, CallError> {
    let kind = header.request_kind().map_err(CallError::not_handled)?;

    // Don't buffer a large body, or one from outside the cluster, only to reject it afterward.
    if header.length > MAX_FRAME || peer.is_unpinned() {
        service.check(peer, kind, header.boot)?;
    }
    Ok(kind)
}

async fn respond(
    writer: impl AsyncWrite + Unpin,
    peer: Peer,
    service: &dyn PeerService,
    mut incoming: mpsc::Receiver<Incoming>,
) -> io::Result<()> {
    let mut writer = BufWriter::new(writer);
    let mut handlers = FuturesUnordered::new();

    loop {
        let has_capacity = handlers.len() < IN_PROGRESS_MAX;
        tokio::select! {
            biased;
            Some((id, response)) = handlers.next() => {
                write_response(&mut writer, id, &response).await?;

                // Let any other responses that are ready share the flush.
                while let Some(Some((id, response))) = handlers.next().now_or_never() {
                    write_response(&mut writer, id, &response).await?;
                }
                writer.flush().await?;
            }
            Some(Incoming { id, request }) = incoming.recv(), if has_capacity => {
                handlers.push(async move {
                    match request {
                        Ok(request) => (id, service.handle(peer, request).await),
                        Err(error) => (id, Err(error)),
                    }
                });
            }
            else => return Ok(()),
        }
    }
}
