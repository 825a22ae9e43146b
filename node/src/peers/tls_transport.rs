//! The production [`Transport`]: TCP with TLS 1.3, authenticated by pinned node keys.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raft_store::identity::NodeKey;
use rules::NodeId;
use rules::member::{Fingerprint, Member};
use tokio::net::{TcpListener, TcpStream};

use super::accept::{ServerConfigs, serve};
use super::addresses::Addresses;
use super::join_protocol::SharedOperatorService;
use super::peer_client::PeerClient;
use super::pins::PinSet;
use super::probe::{self, Timeouts};
use super::tls::OwnKey;
use super::transport::{
    CallError, PeerMessage, PeerRequest, PeerService, Transport, TransportError,
};

/// How long a discovery probe tries to connect. A competing node can start at any moment, and a
/// short timeout ensures that a fresh probe reaches it soon afterward.
const DISCOVERY_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// This node's peer port, and a client for each peer that it has called.
#[derive(Debug)]
pub struct TlsTransport {
    key: OwnKey,
    /// Held here until [`Transport::serve`] takes it.
    listener: Mutex<Option<TcpListener>>,
    /// A node has a separate client for each address at which it has been called.
    clients: Mutex<BTreeMap<(NodeId, Member), Arc<PeerClient>>>,
    member_addresses: Addresses,
    /// Serves `quorate join` and `quorate drill`, once the node has started.
    pub(crate) operator_service: SharedOperatorService,
}

impl TlsTransport {
    pub fn new(key: &NodeKey, listener: TcpListener) -> Result<Arc<Self>, rustls::Error> {
        Ok(Arc::new(Self {
            key: OwnKey::new(key)?,
            listener: Mutex::new(Some(listener)),
            clients: Mutex::default(),
            member_addresses: Addresses::default(),
            operator_service: SharedOperatorService::default(),
        }))
    }

    /// Returns the client for a member, creating it on first use.
    fn client(&self, node: NodeId, member: &Member) -> Result<Arc<PeerClient>, CallError> {
        let mut clients = self.clients.lock();
        let target = (node, member.clone());
        if let Some(client) = clients.get(&target) {
            return Ok(Arc::clone(client));
        }

        let client = PeerClient::new(&self.key, node, member, &self.member_addresses)
            .map(Arc::new)
            .map_err(CallError::not_handled)?;
        clients.insert(target, Arc::clone(&client));
        Ok(client)
    }
}

impl Transport for TlsTransport {
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError> {
        let mut slot = self.listener.lock();
        let listener = slot.take().ok_or("the peer port is already being served")?;

        let mut tls = ServerConfigs::new(&self.key, &pins)?;
        tls.operator = Arc::clone(&self.operator_service);

        let addresses = self.member_addresses.clone();
        Ok(Box::pin(serve(listener, tls, pins, addresses, service)))
    }

    fn call<'a>(
        &'a self,
        to: NodeId,
        member: &'a Member,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<PeerMessage, CallError>> {
        Box::pin(async move { self.client(to, member)?.call(request, timeout).await })
    }

    fn call_unpinned<'a>(
        &'a self,
        address: &'a str,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, Result<PeerMessage, CallError>)>> {
        let timeouts = Timeouts {
            connect: DISCOVERY_CONNECT_TIMEOUT,
            // Discovery repeats its probes on its own schedule.
            retry: Duration::ZERO,
            response: timeout,
        };
        Box::pin(probe::call(&self.key, address, request, timeouts))
    }

    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool> {
        // The question is whether the process that we were connected to has exited, so no new DNS
        // lookup is needed.
        let clients = self.clients.lock();
        let addresses = clients
            .iter()
            .find(|((_, candidate), _)| candidate == member)
            .map_or_default(|(_, client)| client.known_addresses());

        Box::pin(async move {
            let result = TcpStream::connect(addresses.as_slice()).await;
            result.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        })
    }
}
