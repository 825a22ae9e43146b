//! Carries hellos between nodes, compressed whenever both ends share a [`Baseline`].
//!
//! A link that drops large packets would pass compressed hellos but not Raft's entries. Some hellos
//! are therefore padded to fill a packet, as probes. After any failure, every hello is a probe
//! until one succeeds, so such a link doesn't appear to recover in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::codec::{self, CodecError};
use rules::NodeId;
use rules::member::Member;
use rules::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::cluster::Context;
use crate::config::plus_round_trips;
use crate::hello::baseline::{Baseline, ExpandError};
use crate::hello::pad;
use crate::peers::peer_table::{NumberedHello, PeerState};
use crate::peers::transport::{CallError, PACKET_MAX, RequestKind};
use crate::peers::trust::PeerTrust;

/// A hello is a probe if the last probe is this old. The status must show a failed link within 5 s.
/// By default, it takes up to 3.25 s: this delay, 0.5 s until the next hello, and 1 s for that
/// hello to time out.
const PROBE_AFTER: Duration = Duration::from_millis(1_750);

/// The response to a hello.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(in crate::cluster) struct HelloReply {
    /// Whether the responder trusts the caller.
    pub(in crate::cluster) trust: PeerTrust,
    /// The responder's own status.
    pub(in crate::cluster) hello: NumberedHello,
}

pub(in crate::cluster) struct HelloChannel {
    context: Arc<Context>,
    /// The peers whose last exchange with this node as the caller succeeded.
    outgoing: Mutex<BTreeMap<NodeId, Outgoing>>,
    /// The last exchange that this node has answered, by peer.
    incoming: Mutex<BTreeMap<NodeId, Arc<Baseline>>>,
}

struct Outgoing {
    baseline: Baseline,
    probed_at: Instant,
}

impl HelloChannel {
    pub(in crate::cluster) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            outgoing: Mutex::default(),
            incoming: Mutex::default(),
        }
    }

    /// Sends a hello to a peer and returns its reply.
    pub(in crate::cluster) async fn call(
        &self,
        peer: NodeId,
        member: &Member,
        hello: NumberedHello,
        timeout: Duration,
    ) -> Result<HelloReply, CallError> {
        let started = Instant::now();
        let send = |kind, body| {
            let remaining = timeout.saturating_sub(started.elapsed());
            self.context
                .clients
                .call(peer, member, kind, body, remaining)
        };

        // Only a successful exchange puts an entry back.
        let previous = self.outgoing.lock().remove(&peer);
        if let Some(Outgoing {
            baseline,
            mut probed_at,
        }) = previous
        {
            let mut min_length = 0;
            if self.is_probe_due(peer, probed_at) {
                min_length = probe_length();
                probed_at = started;
            }

            let request = codec::encode(&hello).map_err(CallError::not_handled)?;
            let compressed = baseline
                .compress_request(&request, min_length)
                .map_err(CallError::not_handled)?;
            match send(RequestKind::HelloDelta, compressed).await {
                Ok(response) => {
                    let reply = baseline
                        .expand_reply(&response.body)
                        .map_err(CallError::unknown)?;
                    return self
                        .finish_call(peer, request, reply, probed_at)
                        .map_err(CallError::unknown);
                }
                // The peer may have a different baseline.
                Err(CallError::NotHandled(_)) if started.elapsed() < timeout => {}
                Err(error) => return Err(error),
            }
        }

        let request = encode_padded(hello).map_err(CallError::not_handled)?;
        let response = send(RequestKind::Hello, request.clone()).await?;
        self.finish_call(peer, request, response.body, started)
            .map_err(CallError::unknown)
    }

    /// Decodes a peer's hello, passes it to `respond`, and encodes the reply in the same form as
    /// the request.
    pub(in crate::cluster) async fn serve<F: Future<Output = HelloReply>>(
        &self,
        peer: NodeId,
        kind: RequestKind,
        body: Vec<u8>,
        respond: impl FnOnce(NumberedHello) -> F,
    ) -> Result<Vec<u8>, CallError> {
        let (request, baseline) = if kind == RequestKind::HelloDelta {
            let Some(baseline) = self.incoming.lock().get(&peer).cloned() else {
                return Err(CallError::not_handled(ExpandError::UnknownBaseline));
            };
            let request = baseline
                .expand_request(&body)
                .map_err(CallError::not_handled)?;
            (request, Some(baseline))
        } else {
            (body, None)
        };

        let reply = respond(codec::decode(&request).map_err(CallError::not_handled)?).await;
        let encoded = codec::encode(&reply).map_err(CallError::not_handled)?;
        let response = match baseline {
            Some(baseline) => baseline
                .compress_reply(&encoded)
                .map_err(CallError::not_handled)?,
            None => encoded.clone(),
        };

        // An untrusted copy of the peer must not displace the baseline of the original.
        if reply.trust == PeerTrust::Trusted {
            self.incoming
                .lock()
                .insert(peer, Arc::new(Baseline::new(request, encoded)));
        }
        Ok(response)
    }

    /// Returns whether the next hello should be a probe. `Gossip` adds four round trips to a
    /// hello's timeout, so we probe that much earlier to detect a failure just as soon on a
    /// high-latency link.
    fn is_probe_due(&self, peer: NodeId, probed_at: Instant) -> bool {
        let rtt = self.context.peers.read(peer, PeerState::rtt);
        plus_round_trips(probed_at.elapsed(), 4, rtt) >= PROBE_AFTER
    }

    /// Decodes the reply, and keeps the exchange as the next baseline if the peer has kept it too.
    fn finish_call(
        &self,
        peer: NodeId,
        request: Vec<u8>,
        reply: Vec<u8>,
        probed_at: Instant,
    ) -> Result<HelloReply, CodecError> {
        let decoded: HelloReply = codec::decode(&reply)?;
        if decoded.trust == PeerTrust::Trusted {
            self.outgoing.lock().insert(
                peer,
                Outgoing {
                    baseline: Baseline::new(request, reply),
                    probed_at,
                },
            );
        }
        Ok(decoded)
    }
}

fn probe_length() -> usize {
    if mutant::active(Mutant::HelloNotPadded) {
        0
    } else {
        PACKET_MAX.into()
    }
}

fn encode_padded(mut numbered: NumberedHello) -> Result<Vec<u8>, CodecError> {
    let missing = probe_length().saturating_sub(codec::encode(&numbered)?.len());
    pad(&mut numbered.hello, missing);
    codec::encode(&numbered)
}
