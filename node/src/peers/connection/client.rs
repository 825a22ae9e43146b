//! The calling end of a peer connection.
//!
//! A background task owns the stream, and callers pass their requests to it through a queue. A
//! caller can therefore time out or be canceled without leaving a partial frame on the wire.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raft_store::runtime::in_simulated_process;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter, split};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::socket::DEAD_AFTER;
use crate::peers::diagnosis::{Failure, describe};
use crate::peers::frame::{Header, write_request};
use crate::peers::transport::{CallError, PeerMessage, PeerRequest};

const CLOSED: &str = "the connection was closed";

type Response = Result<PeerMessage, CallError>;

/// A handle for sending requests. The connection closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    queue: mpsc::UnboundedSender<Call>,
    in_flight: Arc<InFlight>,
    /// Aborts the task when dropped, even in the middle of a large request.
    _task: Arc<JoinSet<()>>,
}

impl Connection {
    pub(crate) fn open(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let in_flight = Arc::<InFlight>::default();

        let mut task = JoinSet::new();
        task.spawn(in_simulated_process(run(
            stream,
            receiver,
            Arc::clone(&in_flight),
        )));

        Self {
            queue: sender,
            in_flight,
            _task: Arc::new(task),
        }
    }

    /// Returns whether to keep using this connection rather than open a new one.
    ///
    /// **Invariant:** one slow response never retires a connection, because reconnecting costs two
    /// round trips. It takes [`DEAD_AFTER`] without any response.
    pub(crate) fn is_usable(&self) -> bool {
        // TCP's own timeout isn't enough, because a proxy keeps acknowledging packets for a dead
        // peer.
        let waiting_since = *self.in_flight.waiting_since.lock();
        !self.queue.is_closed() && waiting_since.is_none_or(|since| since.elapsed() < DEAD_AFTER)
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn call(&self, request: PeerRequest, deadline: Instant) -> Response {
        let (caller, response) = oneshot::channel();
        self.queue
            .send(Call { request, caller })
            .map_err(|_closed| CallError::not_handled(CLOSED))?;

        match timeout_at(deadline, response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_dropped)) => Err(CallError::unknown(CLOSED)),
            Err(_elapsed) => Err(CallError::unknown("the request timed out")),
        }
    }
}

/// A request that is queued for sending.
#[derive(Debug)]
struct Call {
    request: PeerRequest,
    caller: oneshot::Sender<Response>,
}

/// The requests that have been sent but not yet answered.
#[derive(Debug, Default)]
struct InFlight {
    /// Where to deliver each response, keyed by frame ID.
    callers: Mutex<BTreeMap<u32, oneshot::Sender<Response>>>,
    /// When the first request since the latest response was sent. Any response resets this, because
    /// it measures whether the connection is alive, not how long one request is taking.
    waiting_since: Mutex<Option<Instant>>,
}

/// Drives the connection until it closes, and then fails the remaining calls.
async fn run(
    stream: impl AsyncRead + AsyncWrite,
    mut queue: mpsc::UnboundedReceiver<Call>,
    in_flight: Arc<InFlight>,
) {
    let (reader, writer) = split(stream);
    let result = tokio::select! {
        // Complete existing calls before starting new ones, which keeps memory use down.
        biased;
        result = receive_responses(reader, &in_flight) => result,
        result = send_requests(writer, &mut queue, &in_flight) => result,
    };
    let reason = match result {
        Ok(()) => Failure::other(CLOSED),
        Err(error) => describe(&error),
    };

    // Queued calls certainly never reached the peer.
    queue.close();
    while let Ok(call) = queue.try_recv() {
        let error = CallError::NotHandled(reason.clone());
        call.caller.send(Err(error)).ok();
    }

    // Calls in flight may have been handled.
    for caller in std::mem::take(&mut *in_flight.callers.lock()).into_values() {
        caller.send(Err(CallError::Unknown(reason.clone()))).ok();
    }
}

async fn send_requests(
    writer: impl AsyncWrite + Unpin,
    queue: &mut mpsc::UnboundedReceiver<Call>,
    in_flight: &InFlight,
) -> io::Result<()> {
    let mut writer = BufWriter::new(writer);
    let mut next_id: u32 = 0;

    while let Some(Call { request, caller }) = queue.recv().await {
        let is_canceled = caller.is_closed();
        if !is_canceled {
            let id = next_id;
            next_id = id
                .checked_add(1)
                .ok_or_else(|| io::Error::other("the connection has run out of request IDs"))?;

            in_flight.callers.lock().insert(id, caller);
            in_flight
                .waiting_since
                .lock()
                .get_or_insert_with(Instant::now);
            write_request(&mut writer, id, request.kind, &request.message).await?;
        }

        // Flush once per burst. This applies after a canceled call too, because earlier requests
        // may still be in the buffer.
        if queue.is_empty() {
            writer.flush().await?;
        }
    }

    writer.shutdown().await
}

async fn receive_responses(reader: impl AsyncRead + Unpin, in_flight: &InFlight) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    loop {
        let header = Header::read(&mut reader).await?;
        let response = header.read_response(&mut reader).await?;
        *in_flight.waiting_since.lock() = None;

        let caller = in_flight.callers.lock().remove(&header.id);
        if let Some(caller) = caller {
            caller.send(response).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures_util::FutureExt as _;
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
        let header = timeout(limit, Header::read(&mut server)).await.unwrap();
        assert_eq!(header.unwrap().length, 1);

        assert!(connection.is_usable(), "the other end may only be slow");
        tokio::time::pause();
        tokio::time::advance(DEAD_AFTER).await;
        assert!(!connection.is_usable(), "it may be gone, behind a proxy");
    }
}
