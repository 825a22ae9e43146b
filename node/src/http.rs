//! An HTTP/1 server with connection limits, timeouts and graceful shutdown.
//!
//! The signer API and the health checks each run their own instance, so that overloading one
//! doesn't affect the other (R43).

mod connections;
pub mod tls;

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use self::connections::{ConnectionLimiter, ConnectionPermit};
use crate::config::Limits;

/// Handles the requests on one port. It always returns a response.
pub trait Handler: Send + Sync + 'static {
    fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Full<Bytes>>> + Send;
}

/// Serves `listener` until `stop` becomes true, then waits for the requests in progress. That wait
/// has no timeout, so the caller must impose one.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    limits: Limits,
    handler: Arc<H>,
    mut stop: watch::Receiver<bool>,
) {
    let limiter = Arc::new(ConnectionLimiter::new(limits.connections_max));
    let mut tasks = JoinSet::new();

    loop {
        let accepted = tokio::select! {
            () = stopped(&mut stop) => break,
            accepted = listener.accept() => accepted,
        };
        // Reap the tasks of closed connections.
        while tasks.try_join_next().is_some() {}

        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "cannot accept a connection");
                // We're probably out of file descriptors, so retrying at once would only spin.
                sleep(Duration::from_millis(50)).await;
                continue;
            }
        };

        // Load balancers try another node if a connection closes without a response.
        let Some((permit, evicted)) = limiter.acquire(peer.ip()) else {
            warn!(%peer, "connection closed: too many requests are in progress");
            continue;
        };

        let connection = Connection {
            limits: limits.clone(),
            stop: stop.clone(),
            permit,
        };
        let run = connection.run(stream, peer, tls.clone(), Arc::clone(&handler));
        tasks.spawn(async move {
            tokio::select! {
                // Poll the connection first, so that a finished response is still written.
                biased;
                () = run => {}
                _ = evicted => debug!(%peer, "evicted an idle connection"),
            }
        });
    }

    drop(listener);
    while tasks.join_next().await.is_some() {}
}

/// Waits until `stop` is true, or its sender is gone.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    drop(stop.wait_for(|stopped| *stopped).await);
}

/// Requests with more headers get a 431. Octez sends six, and a proxy adds a few.
const HEADER_LINES_MAX: usize = 64;

/// A connection, which counts toward [`Limits::connections_max`].
struct Connection {
    limits: Limits,
    stop: watch::Receiver<bool>,
    permit: ConnectionPermit,
}

impl Connection {
    async fn run<H: Handler>(
        self,
        stream: TcpStream,
        peer: SocketAddr,
        tls: Option<TlsAcceptor>,
        handler: Arc<H>,
    ) {
        // A response is one small write, so waiting for more data would only delay it.
        if let Err(error) = stream.set_nodelay(true) {
            debug!(%peer, %error, "cannot set TCP_NODELAY");
        }

        let Some(tls) = tls else {
            return self.serve(stream, peer, handler).await;
        };
        match timeout(self.limits.header_time, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve(stream, peer, handler).await,
            Ok(Err(error)) => debug!(%peer, %error, "a TLS handshake failed"),
            Err(_elapsed) => debug!(%peer, "a TLS handshake timed out"),
        }
    }

    async fn serve<S, H>(mut self, stream: S, peer: SocketAddr, handler: Arc<H>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send,
        H: Handler,
    {
        let permit = &self.permit;
        let service = service_fn(move |mut request: Request<Incoming>| {
            // Handlers report the client's address in logs and on the status page.
            request.extensions_mut().insert(peer);
            let response = Arc::clone(&handler).handle(request);
            async move { Ok::<_, Infallible>(permit.while_busy(response).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.limits.header_time)
            .max_headers(HEADER_LINES_MAX)
            .max_header_size(self.limits.header_bytes_max)
            .serve_connection(TokioIo::new(stream), service);

        let mut connection = pin!(connection);
        let result = tokio::select! {
            result = connection.as_mut() => result,
            () = stopped(&mut self.stop) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = result {
            debug!(%peer, %error, "connection closed with an error");
        }
    }
}
