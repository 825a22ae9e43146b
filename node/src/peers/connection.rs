//! One connection between two nodes. It carries any number of requests at the same time.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use raft_store::codec::MAX_FRAME;
use raft_store::runtime::within;
use rustix::net::sockopt;
use socket2::SockRef;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter, split,
};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::frame::{Header, write_request, write_response};
use super::transport::{CallError, Peer, PeerMessage, PeerRequest, PeerService};

/// The maximum number of requests that a node handles at the same time for one connection. It reads
/// no more until it has handled one of them.
const IN_PROGRESS_MAX: usize = 128;

/// After this time without a packet from the other machine, a connection is closed. The kernel
/// answers for a process that is stopped or busy.
const DEAD_AFTER: Duration = Duration::from_secs(4);
/// The interval of keepalive probes on a silent connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

const CLOSED: &str = "the connection was closed";

type Response = Result<PeerMessage, CallError>;

/// Sets the options of a connection, at both ends.
pub(super) fn set_socket_options(tcp: &TcpStream) -> io::Result<()> {
    let dead_after = u32::try_from(DEAD_AFTER.as_millis()).map_err(io::Error::other)?;
    tcp.set_nodelay(true)?;
    sockopt::set_socket_keepalive(tcp, true)?;
    sockopt::set_tcp_keepidle(tcp, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(tcp, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(tcp, dead_after)?;
    // Otherwise the pause doubles after each lost packet, and outlasts the outage. Not every kernel has it.
    SockRef::from(tcp).set_tcp_thin_linear_timeouts(true).ok();
    Ok(())
}

/// The client's end of a connection. The connection closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    calls: mpsc::UnboundedSender<Call>,
    sent: Arc<Sent>,
    /// Ends when this is dropped, also in the middle of a large request.
    _task: Arc<JoinSet<()>>,
}

/// What the calls of a connection share with the task that carries them.
#[derive(Debug, Default)]
struct Sent {
    /// The calls that were sent, by the id of their frame.
    calls: Mutex<BTreeMap<u32, oneshot::Sender<Response>>>,
    /// When the first call after the last response was sent.
    waits_since: Mutex<Option<Instant>>,
}

/// A request that waits for its response.
#[derive(Debug)]
struct Call {
    request: PeerRequest,
    response: oneshot::Sender<Response>,
}

impl Connection {
    /// Uses a stream for calls.
    pub(super) fn open(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        let sent = Arc::<Sent>::default();
        let mut task = JoinSet::new();
        task.spawn(within(run_client(stream, calls, Arc::clone(&sent))));
        Self {
            calls: sender,
            sent,
            _task: Arc::new(task),
        }
    }

    /// Returns whether the next request may use this connection.
    ///
    /// **Invariant:** a slow response closes no connection, because a new one needs two more round trips. Only
    /// [`DEAD_AFTER`] without any response does: a proxy hides from the kernel that the peer is gone.
    pub(super) fn is_usable(&self) -> bool {
        let since = *self.sent.waits_since.lock();
        !self.calls.is_closed() && since.is_none_or(|since| since.elapsed() < DEAD_AFTER)
    }

    /// Sends a request and waits for the response.
    pub(super) async fn call(&self, request: PeerRequest, deadline: Instant) -> Response {
        let (response, received) = oneshot::channel();
        if self.calls.send(Call { request, response }).is_err() {
            return Err(CallError::NotHandled(CLOSED.to_owned()));
        }
        match timeout_at(deadline, received).await {
            Ok(Ok(response)) => response,
            Ok(Err(_dropped)) => Err(CallError::Unknown(CLOSED.to_owned())),
            Err(_elapsed) => Err(CallError::Unknown("it took too long".to_owned())),
        }
    }
}

async fn run_client(
    stream: impl AsyncRead + AsyncWrite,
    mut calls: mpsc::UnboundedReceiver<Call>,
    sent: Arc<Sent>,
) {
    let (reader, writer) = split(stream);
    let ended = tokio::select! {
        // In this order, because a response frees memory.
        biased;
        ended = receive(reader, &sent) => ended,
        ended = send(writer, &mut calls, &sent) => ended,
    };
    let reason = ended.map_or_else(
        |error| super::tls_transport::describe(&error),
        |()| CLOSED.to_owned(),
    );
    calls.close();
    while let Ok(call) = calls.try_recv() {
        let not_sent = CallError::NotHandled(reason.clone());
        call.response.send(Err(not_sent)).ok();
    }
    for (_, response) in std::mem::take(&mut *sent.calls.lock()) {
        response.send(Err(CallError::Unknown(reason.clone()))).ok();
    }
}

/// Sends calls until no caller is left.
async fn send(
    writer: impl AsyncWrite + Unpin,
    calls: &mut mpsc::UnboundedReceiver<Call>,
    sent: &Sent,
) -> io::Result<()> {
    let mut writer = BufWriter::new(writer);
    let mut ids = 0..u32::MAX;
    while let Some(Call { request, response }) = calls.recv().await {
        // Unless the caller has given up.
        if !response.is_closed() {
            let id = ids
                .next()
                .ok_or_else(|| io::Error::other("no id is left"))?;
            sent.calls.lock().insert(id, response);
            sent.waits_since.lock().get_or_insert_with(Instant::now);
            write_request(&mut writer, id, request.kind, &request.message).await?;
        }
        if calls.is_empty() {
            writer.flush().await?;
        }
    }
    writer.shutdown().await
}

async fn receive(reader: impl AsyncRead + Unpin, sent: &Sent) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    loop {
        let head = Header::read(&mut reader).await?;
        let response = head.response(&mut reader).await?;
        *sent.waits_since.lock() = None;
        let caller = sent.calls.lock().remove(&head.id);
        if let Some(caller) = caller {
            caller.send(response).ok();
        }
    }
}

/// A request with the id of its frame, or why it is rejected.
type Received = (u32, Result<PeerRequest, CallError>);

/// Handles the requests of `peer` until it closes the connection.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite,
    peer: Peer,
    service: &dyn PeerService,
) -> io::Result<()> {
    let (reader, writer) = split(stream);
    let (sender, received) = mpsc::channel(1);
    tokio::select! {
        biased;
        ended = read_requests(reader, peer, service, &sender) => ended,
        ended = respond(writer, peer, service, received) => ended,
    }
}

async fn read_requests(
    reader: impl AsyncRead + Unpin,
    peer: Peer,
    service: &dyn PeerService,
    received: &mpsc::Sender<Received>,
) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    while !reader.fill_buf().await?.is_empty() {
        let head = Header::read(&mut reader).await?;
        let checked = match head.request_kind() {
            Ok(kind) if head.length > MAX_FRAME || peer.id == 0 => {
                service.check(peer, kind, head.boot).map(|()| kind)
            }
            kind => kind.map_err(CallError::NotHandled),
        };
        let request = match checked {
            Ok(kind) => {
                let (boot, body) = (head.boot, head.body(&mut reader).await?);
                let message = PeerMessage { boot, body };
                Ok(PeerRequest { kind, message })
            }
            Err(error) => {
                head.skip_body(&mut reader).await?;
                Err(error)
            }
        };
        received.send((head.id, request)).await.ok();
    }
    Ok(())
}

async fn respond(
    writer: impl AsyncWrite + Unpin,
    peer: Peer,
    service: &dyn PeerService,
    mut received: mpsc::Receiver<Received>,
) -> io::Result<()> {
    let mut writer = BufWriter::new(writer);
    let mut handlers = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some((id, response)) = handlers.next() => {
                write_response(&mut writer, id, &response).await?;
                while let Some(Some((id, response))) = handlers.next().now_or_never() {
                    write_response(&mut writer, id, &response).await?;
                }
                writer.flush().await?;
            }
            Some((id, request)) = received.recv(), if handlers.len() < IN_PROGRESS_MAX => {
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

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use raft_store::hello::Boot;
    use tokio::io::duplex;
    use tokio::time::timeout;

    use super::*;
    use crate::peers::transport::RequestKind;

    #[tokio::test]
    async fn a_call_is_flushed_even_if_the_next_one_is_canceled() {
        let (client, mut server) = duplex(1024);
        let connection = Connection::open(client);
        let limit = Duration::from_secs(20);
        let call = |body| {
            let boot = Boot {
                counter: 1,
                nonce: [0; 16],
            };
            let message = PeerMessage { boot, body };
            let kind = RequestKind::Hello;
            connection.call(PeerRequest { kind, message }, Instant::now() + limit)
        };
        let mut first = pin!(call(vec![1]));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(call(vec![2]).now_or_never().is_none());
        let head = timeout(limit, Header::read(&mut server)).await.unwrap();
        assert_eq!(head.unwrap().length, 1);
        assert!(connection.is_usable(), "the other end may only be slow");
        tokio::time::pause();
        tokio::time::advance(DEAD_AFTER).await;
        assert!(!connection.is_usable(), "it may be gone, behind a proxy");
    }
}
