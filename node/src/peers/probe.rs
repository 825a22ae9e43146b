//! Contacts whichever node listens at an address, without knowing its key in advance.
//!
//! This is how nodes and commands discover competing clusters. The handshake proves that the other
//! end holds the returned key, but it's up to the caller to decide whether that key means anything.

use std::sync::Arc;
use std::time::Duration;

use raft_store::hello::Boot;
use raft_store::identity::NodeKey;
use rules::member::Fingerprint;
use tokio::time::Instant;

use super::addresses::Addresses;
use super::connection::Connection;
use super::diagnosis::{OTHER_VERSION, is_other_version};
use super::dial::{RETRY_PERIOD, connect, retry_if_dropped};
use super::tls::{OwnKey, discovery_client_config, peer_fingerprint, unpinned_client_config};
use super::transport::{CallError, PeerMessage, PeerRequest, RequestKind};
use crate::resolver::Resolver;

/// How long a one-off probe waits for a TCP connection, and then for a response.
const ONE_OFF_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    pub(super) connect: Duration,
    /// How long to keep trying if the node drops the connection.
    pub(super) retry: Duration,
    pub(super) response: Duration,
}

/// Sends one discovery request. Returns the responding node's key and its response, or `None` if no
/// Quorate node is at `address`.
pub(super) async fn call(
    own_key: &OwnKey,
    address: &str,
    request: PeerRequest,
    timeouts: Timeouts,
) -> Option<(Fingerprint, Result<PeerMessage, CallError>)> {
    let config = Arc::new(discovery_client_config(own_key).ok()?);
    let resolver = Resolver::shared(address).ok()?;

    // Record the dialed address in a throwaway set. In the node's own set, it would give a stranger
    // access to the connection slots that are reserved for members.
    let dialed = Addresses::default();
    let attempt = || connect(Arc::clone(&config), &resolver, &dialed, timeouts.connect);
    let stream = match retry_if_dropped(timeouts.retry, attempt).await {
        Ok(stream) => stream,
        // A node that predates the discovery protocol can still be identified by its key.
        Err(error) if is_other_version(&error) => {
            let key = fetch_fingerprint(address).await?;
            return Some((key, Err(CallError::not_handled(OTHER_VERSION))));
        }
        Err(_) => return None,
    };

    // The address may have been reassigned, so send nothing unless the server selected our
    // protocol.
    let (_, tls) = stream.get_ref();
    tls.alpn_protocol()?;
    let key = peer_fingerprint(tls)?;

    let deadline = Instant::now().checked_add(timeouts.response)?;
    let response = Connection::open(stream).call(request, deadline).await;
    Some((key, response))
}

/// Sends one discovery request with a throwaway key, for callers that aren't nodes. Returns the
/// responding node's key and its response, or `None` if no Quorate node is at `address`.
pub async fn call_anonymously(
    address: &str,
    kind: RequestKind,
    body: Vec<u8>,
) -> Option<(Fingerprint, Result<PeerMessage, CallError>)> {
    let own_key = throwaway_key()?;
    let message = PeerMessage {
        boot: Boot::default(),
        body,
    };
    let timeouts = Timeouts {
        connect: ONE_OFF_TIMEOUT,
        retry: RETRY_PERIOD,
        response: ONE_OFF_TIMEOUT,
    };

    call(&own_key, address, PeerRequest { kind, message }, timeouts).await
}

/// Returns the key of the node that listens at `address`, if any.
pub async fn fetch_fingerprint(address: &str) -> Option<Fingerprint> {
    let own_key = throwaway_key()?;
    let config = Arc::new(unpinned_client_config(&own_key).ok()?);
    let resolver = Resolver::shared(address).ok()?;
    let dialed = Addresses::default();

    // The server will reject our key, but in TLS 1.3 our side of the handshake completes first.
    let attempt = || connect(Arc::clone(&config), &resolver, &dialed, ONE_OFF_TIMEOUT);
    let stream = retry_if_dropped(RETRY_PERIOD, attempt).await.ok()?;
    let (_, tls) = stream.get_ref();
    peer_fingerprint(tls)
}

fn throwaway_key() -> Option<OwnKey> {
    let key = NodeKey::generate().ok()?;
    OwnKey::new(&key).ok()
}
