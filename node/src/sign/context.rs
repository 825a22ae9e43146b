//! Tracks a request as it moves through the sign path, and builds its reply and audit event.

use raft_store::audit::{AuditEvent, AuditedWatermark, Auditor};
use raft_store::replica::Released;
use raft_store::types::EntryId;
use rules::command::Refusal;
use rules::fencing::FencingOrder;
use tezos::message::SignableMessage;
use tezos::{ChainId, Digest, Kind, LevelRound, Signature};
use tokio::time::Instant;

use super::origin::Origin;
use super::rejection::Rejection;
use crate::request::SignerRequest;
use crate::request::reply::{Refused, Reply};

/// A request in progress. The optional fields are filled in as it passes each step.
#[derive(Debug)]
pub(super) struct RequestContext<'request> {
    pub(super) request: &'request SignerRequest,
    pub(super) origin: Origin,
    pub(super) started: Instant,
    pub(super) deadline: Instant,
    /// When the request first had to wait for a leader.
    pub(super) waiting_since: Option<Instant>,
    /// Set once this node has decoded the request as a consensus message.
    pub(super) consensus: Option<(ChainId, Kind, LevelRound)>,
    pub(super) digest: Option<Digest>,
    /// The latest log entry that was committed for the request.
    pub(super) entry: Option<EntryId>,
    /// Whether this node has counted and audited the reply, and so is responsible for logging it.
    /// This stays false on a follower that only relays the leader's decision.
    pub(super) is_settled_here: bool,
}

/// A released signature whose audit event has been emitted. It is sent unless the node has retired
/// in the meantime.
#[derive(Debug)]
pub(super) struct Audited {
    signature: Signature,
    replayed: bool,
}

impl<'request> RequestContext<'request> {
    pub(super) fn new(request: &'request SignerRequest, origin: Origin, deadline: Instant) -> Self {
        Self {
            request,
            origin,
            started: Instant::now(),
            deadline,
            waiting_since: None,
            consensus: None,
            digest: None,
            entry: None,
            is_settled_here: false,
        }
    }

    pub(super) fn set_message(&mut self, message: &SignableMessage) {
        self.digest = Some(message.digest());
        self.consensus = match message {
            SignableMessage::Operation(_) => None,
            SignableMessage::Consensus(message) => {
                Some((message.chain(), message.kind(), message.level_round()))
            }
        };
    }

    /// Converts the outcome of this request to the form in which it is sent.
    pub(super) fn reply(&self, outcome: Result<Audited, Rejection>) -> Reply {
        let Audited {
            signature,
            replayed,
        } = match outcome {
            Ok(audited) => audited,
            Err(Rejection::Refused(refusal)) => return self.refuse(refusal),
            Err(Rejection::Failed(failed)) => return Reply::Failed(failed),
        };

        match self.request {
            SignerRequest::Sign(_) => Reply::Signed {
                signature,
                replayed,
            },
            // A fencing order's signature uses the same reply as a proof of possession.
            SignerRequest::Prove(_) | SignerRequest::Stop(_) => Reply::Proven { proof: signature },
        }
    }

    pub(super) fn refuse(&self, refusal: Refusal) -> Reply {
        Reply::from(Refused {
            key: self.request.key(),
            consensus: self.consensus,
            refusal,
        })
    }

    /// Audits a newly released signature.
    pub(super) fn audit_released(&mut self, released: &Released, auditor: &Auditor) -> Audited {
        self.audit_signature(released, false, auditor)
    }

    /// Like [`Self::audit_released`], but for a signature that was recorded for an earlier request.
    pub(super) fn audit_replayed(&mut self, released: &Released, auditor: &Auditor) -> Audited {
        self.audit_signature(released, true, auditor)
    }

    // A grant counts as outstanding until its `Released` is dropped. Borrowing that value ensures
    // that the event is emitted before anyone who waits for outstanding grants can proceed.
    fn audit_signature(
        &mut self,
        released: &Released,
        replayed: bool,
        auditor: &Auditor,
    ) -> Audited {
        let entry = released.entry();
        self.entry = Some(entry);

        let key = self.request.key();
        let signature = released.signature();
        let forwarded_by = self.origin.node();
        let released_event = |bytes| AuditEvent::Released {
            entry: if replayed { None } else { Some(entry) },
            key,
            bytes,
            signature,
            replayed,
            decided: entry,
            forwarded_by,
        };

        match self.request {
            SignerRequest::Sign(request) => auditor.emit(|| released_event(&request.bytes)),
            SignerRequest::Prove(_) => auditor.emit(|| AuditEvent::Proved {
                entry,
                key,
                signature,
                forwarded_by,
            }),
            SignerRequest::Stop(request) => {
                let order = FencingOrder::new(request.cluster);
                auditor.emit(|| released_event(order.bytes()));
            }
        }

        Audited {
            signature: signature.clone(),
            replayed,
        }
    }

    /// Emits an audit event if `reply` is a refusal. Failures decide nothing, so they have none.
    pub(super) fn audit_refusal(&self, reply: &Reply, auditor: &Auditor) {
        if let Reply::Refused(_) = reply
            && let Some(reason) = reply.reason()
        {
            let key = self.request.key();
            auditor.emit(|| AuditEvent::Refused {
                entry: self.entry,
                key,
                bytes: self.request.bytes(),
                reason: reason.name(),
                asked: self.consensus.map(|(chain, kind, level_round)| {
                    AuditedWatermark::new((key, chain, kind), level_round, self.digest)
                }),
                forwarded_by: self.origin.node(),
            });
        }
    }
}
