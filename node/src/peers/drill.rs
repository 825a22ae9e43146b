//! Streams a node's replies to `quorate drill`, which checks that the baker is still being served
//! while another node is paused.
//!
//! The command authenticates with the paused node's key. It uses the peer port because that may be
//! the only port that the firewall opens between nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use raft_store::identity::NodeKey;
use status::NodeReport;
use tokio::net::TcpStream;
use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;
use tokio_rustls::{client, server};

use super::addresses::Addresses;
use super::dial::connect;
use super::json_frame;
use super::tls::{OwnKey, drill_client_config};
use crate::metrics::RequestOutcome;
use crate::resolver::Resolver;

/// How often a node with nothing to report sends an empty message.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(200);

/// How long either end waits before considering the other one failed.
const IO_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports each reply that this node gives its clients, until the command disconnects.
pub(super) async fn serve(
    mut stream: server::TlsStream<TcpStream>,
    mut replies: Receiver<RequestOutcome>,
) -> io::Result<()> {
    loop {
        let reply = match timeout(KEEPALIVE_INTERVAL, replies.recv()).await {
            Ok(Ok(reply)) => Some(reply),
            // If we have fallen behind, fail rather than leave a gap in the report.
            Ok(Err(error)) => return Err(io::Error::other(error)),
            Err(_elapsed) => None,
        };

        // Disconnecting is the normal way to end a drill.
        let written = timeout(IO_TIMEOUT, json_frame::write(&mut stream, &reply)).await?;
        if written.is_err() {
            return Ok(());
        }
    }
}

/// A subscription to the replies that one node gives its clients.
#[derive(Debug)]
pub struct OutcomeSubscription(client::TlsStream<TcpStream>);

impl OutcomeSubscription {
    /// Connects to `node`. Every reply that it gives after this returns will be reported.
    pub async fn connect(node: &NodeReport, own_key: &NodeKey) -> io::Result<Self> {
        let config = OwnKey::new(own_key)
            .and_then(|key| drill_client_config(&key, node.id, node.fingerprint))
            .map(Arc::new)
            .map_err(io::Error::other)?;
        let resolver = Resolver::shared(&node.address)?;
        let stream = connect(config, &resolver, &Addresses::default(), IO_TIMEOUT).await?;

        // The first message confirms that the node has accepted our key and subscribed.
        let mut subscription = Self(stream);
        subscription.next().await?;
        Ok(subscription)
    }

    /// Returns the next reply, or `None` for a keepalive.
    ///
    /// This isn't cancel safe: dropping the future can lose part of a message.
    pub async fn next(&mut self) -> io::Result<Option<RequestOutcome>> {
        timeout(IO_TIMEOUT, json_frame::read(&mut self.0)).await?
    }
}
