//! Makes a node look like 0.7.0 on the wire.
//!
//! Hellos are rewritten in both directions, because an old node neither sends nor understands the
//! newer parts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::peers::peer_table::NumberedHello;
use node::peers::pins::PinSet;
use node::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind, Transport, TransportError,
};
use node::peers::trust::PeerTrust;
use raft_store::codec;
use raft_store::codec::CodecError;
use raft_store::hello::{Boot, Hello};
use rules::NodeId;
use rules::member::{Fingerprint, Member};

use super::transport::{CallResult, SimTransport};

const PADDING_TAG: u8 = 4;
/// The last hello extension that 0.7.0 knows.
const LAST_KNOWN_TAG: u8 = 9;

/// The transport of a node that reads log formats up to `format`.
#[derive(Debug)]
pub(super) struct OldTransport {
    pub(super) inner: SimTransport,
    pub(super) format: u16,
}

impl Transport for OldTransport {
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError> {
        self.inner.serve(
            pins,
            Arc::new(OldService {
                inner: service,
                format: self.format,
            }),
        )
    }

    fn call<'a>(
        &'a self,
        to: NodeId,
        member: &'a Member,
        request: PeerRequest,
        time: Duration,
    ) -> BoxFuture<'a, CallResult> {
        async move {
            let is_hello = request.kind == RequestKind::Hello;
            let reply = exchange(request, self.format, |request| {
                self.inner.call(to, member, request, time)
            })
            .await?;
            if is_hello && let Some(environment) = self.inner.environment.upgrade() {
                environment.coverage.count("upgrade: old hello exchanged");
            }
            Ok(reply)
        }
        .boxed()
    }

    fn call_unpinned<'a>(
        &'a self,
        address: &'a str,
        request: PeerRequest,
        time: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, CallResult)>> {
        self.inner.call_unpinned(address, request, time)
    }

    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool> {
        self.inner.is_refused(member)
    }
}

#[derive(Debug)]
struct OldService {
    inner: Arc<dyn PeerService>,
    format: u16,
}

impl PeerService for OldService {
    fn check(&self, peer: Peer, kind: RequestKind, boot: Boot) -> Result<(), CallError> {
        self.inner.check(peer, kind, boot)
    }

    fn handle(&self, peer: Peer, request: PeerRequest) -> BoxFuture<'static, CallResult> {
        let inner = Arc::clone(&self.inner);
        exchange(request, self.format, move |request| {
            inner.handle(peer, request)
        })
        .boxed()
    }

    fn handle_discovery(
        &self,
        caller: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, CallResult> {
        self.inner.handle_discovery(caller, request)
    }
}

/// Passes a request to `send`. If it is a hello, both the request and the reply are downgraded.
async fn exchange<F: Future<Output = CallResult>>(
    mut request: PeerRequest,
    format: u16,
    send: impl FnOnce(PeerRequest) -> F,
) -> CallResult {
    if request.kind == RequestKind::HelloDelta {
        return Err(CallError::not_handled("unknown request kind"));
    }
    if request.kind != RequestKind::Hello {
        return send(request).await;
    }

    downgrade_request(&mut request.message, format).map_err(CallError::not_handled)?;
    let mut reply = send(request).await?;
    downgrade_reply(&mut reply, format).map_err(CallError::unknown)?;
    Ok(reply)
}

fn downgrade_request(message: &mut PeerMessage, format: u16) -> Result<(), CodecError> {
    let mut numbered: NumberedHello = codec::decode(&message.body)?;
    downgrade(&mut numbered.hello, format);

    // The hello must keep its length to detect a link that drops large packets.
    let removed = message
        .body
        .len()
        .saturating_sub(codec::encode(&numbered)?.len());
    numbered
        .hello
        .raw_extensions
        .entry(PADDING_TAG)
        .or_default()
        .extend(std::iter::repeat_n(0, removed));
    message.body = codec::encode(&numbered)?;
    Ok(())
}

fn downgrade_reply(message: &mut PeerMessage, format: u16) -> Result<(), CodecError> {
    let (trust, mut numbered): (PeerTrust, NumberedHello) = codec::decode(&message.body)?;
    downgrade(&mut numbered.hello, format);
    message.body = codec::encode(&(trust, numbered))?;
    Ok(())
}

fn downgrade(hello: &mut Hello, newest_format: u16) {
    hello.formats.retain(|format| *format <= newest_format);
    hello.raw_extensions.retain(|tag, _| *tag <= LAST_KNOWN_TAG);
}
