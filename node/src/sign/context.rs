//! What this node knows of a request so far, for the reply, the log and the audit file.

use raft_store::audit::{AuditEvent, AuditedWatermark, Auditor};
use raft_store::replica::Released;
use raft_store::types::EntryId;
use rules::command::Refusal;
use rules::lost_cluster::StopOrder;
use rules::state::State;
use status::{Reason, Unsigned, UnsignedRequest};
use tezos::message::SignableMessage;
use tezos::{ChainId, Digest, Kind, LevelRound};
use tokio::time::Instant;

use super::origin::Origin;
use crate::metrics::{Answer, Metrics, Via};
use crate::request::SignerRequest;
use crate::request::reply::{Known, Refused, Reply};

/// One request, and what this node knows of it so far.
#[derive(Debug)]
pub(super) struct RequestContext<'request> {
    pub(super) request: &'request SignerRequest,
    pub(super) sender: Origin,
    pub(super) started: Instant,
    pub(super) deadline: Instant,
    /// When it first had to wait for a leader.
    pub(super) waiting_since: Option<Instant>,
    pub(super) consensus: Option<(ChainId, Kind, LevelRound)>,
    pub(super) digest: Option<Digest>,
    /// The newest entry that was committed for it.
    pub(super) entry: Option<EntryId>,
    /// This node has counted and audited its reply, and has to log it.
    pub(super) is_finished: bool,
}

impl<'request> RequestContext<'request> {
    pub(super) fn new(request: &'request SignerRequest, sender: Origin, deadline: Instant) -> Self {
        Self {
            request,
            sender,
            started: Instant::now(),
            deadline,
            waiting_since: None,
            consensus: None,
            digest: None,
            entry: None,
            is_finished: false,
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

    /// Creates the reply for a refusal.
    pub(super) fn refuse(&self, refusal: Refusal) -> Reply {
        Refused {
            key: self.request.key(),
            consensus: self.consensus,
            refusal,
        }
        .into()
    }

    /// Creates the reply with a signature, and audits it while it still counts as outstanding.
    pub(super) fn release(
        &mut self,
        released: &Released,
        replayed: bool,
        auditor: &Auditor,
    ) -> Reply {
        self.entry = Some(released.entry());
        let (entry, signature) = (released.entry(), released.signature());
        let (key, forwarded_by) = (self.request.key(), self.sender.node());
        let signed = |bytes| AuditEvent::Released {
            entry: (!replayed).then_some(entry),
            key,
            bytes,
            signature,
            replayed,
            decided: entry,
            forwarded_by,
        };
        let proof = signature.clone();
        match self.request {
            SignerRequest::Sign(sign) => {
                auditor.emit(|| signed(&sign.bytes));
                let signature = proof;
                return Reply::Signed {
                    signature,
                    replayed,
                };
            }
            SignerRequest::Prove(_) => auditor.emit(|| AuditEvent::Proved {
                entry,
                key,
                signature,
                forwarded_by,
            }),
            SignerRequest::Stop(stop) => {
                let order = StopOrder::new(stop.cluster);
                auditor.emit(|| signed(order.bytes()));
            }
        }
        Reply::Proven { proof }
    }

    /// Audits a refusal.
    pub(super) fn audit_refusal(&self, reply: &Reply, auditor: &Auditor) {
        if let (Reply::Refused(_), Some(reason)) = (reply, reply.reason()) {
            let key = self.request.key();
            auditor.emit(|| AuditEvent::Refused {
                entry: self.entry,
                key,
                bytes: self.request.bytes(),
                reason,
                asked: self.consensus.map(|(chain, kind, level_round)| {
                    AuditedWatermark::new((key, chain, kind), level_round, self.digest)
                }),
                forwarded_by: self.sender.node(),
            });
        }
    }

    /// Counts the reply, and remembers for the status what a client of this node has got.
    pub(super) fn count(&self, reply: &Reply, via: Via, state: &State, metrics: &Metrics) {
        let (kind, took) = (self.request.label(), self.started.elapsed());
        metrics.count_reply(kind, reply, via, took);
        let key = self.request.key();
        let known = Known {
            enrolled: state.keys.get(&key),
            ..Known::default()
        };
        let unsigned = reply.unsigned(known);
        // The node that decides counts it.
        if matches!(unsigned, Some((_, Reason::Conflict, _))) && via != Via::Leader {
            metrics.count_conflict(&key);
        }
        // With two bakers, this happens all day and costs nothing.
        if matches!(unsigned, Some((_, Reason::OtherBaker, _))) {
            return;
        }
        let Origin::Client(client) = self.sender else {
            return;
        };
        // A follower has not read the message.
        let place = || match SignableMessage::decode(key.curve(), self.request.bytes().to_vec()) {
            Ok(SignableMessage::Consensus(message)) => {
                Some((message.kind(), message.level_round().level))
            }
            Ok(SignableMessage::Operation(_)) | Err(_) => None,
        };
        if metrics.answers.receiver_count() > 0 {
            let error = unsigned.as_ref().map(|(.., text)| text.clone());
            drop(metrics.answers.send(Answer {
                key,
                place: place(),
                took,
                error,
            }));
        }
        let consensus_kind = Kind::ALL
            .iter()
            .copied()
            .find(|candidate| candidate.name() == kind);
        let Some((_, reason, text)) = unsigned else {
            let mut recent = metrics.recent.lock();
            // Any wallet can request an operation, so only a consensus message shows that a baker is connected.
            if let Some(host) = client.host().filter(|_| consensus_kind.is_some()) {
                recent.delivered(host, key);
            }
            return recent.signed(key, kind, took);
        };
        // A level that is far too high would move the strip on the page.
        let is_wild = matches!(
            reason,
            Reason::AboveHead | Reason::TooFarAhead | Reason::ChainNotAllowed
        );
        let level = place().filter(|_| !is_wild).map(|(_, level)| level);
        let (enrolled, sender) = (known.enrolled.map(|_| key), client.to_string());
        let unsigned = Unsigned {
            last: UnsignedRequest {
                reason,
                kind: kind.to_owned(),
                key: enrolled,
                text,
                sender,
                count: 1,
                age_s: 0,
            },
            asked: key,
            generation: known.enrolled.map(|key| key.generation),
            kind: consensus_kind,
            in_a_row: 1,
            levels: level.into_iter().collect(),
        };
        metrics.recent.lock().not_signed(kind, unsigned);
    }

    /// Logs the decision of `node`, or only the client if the leader has logged the decision.
    ///
    /// **Invariant:** the log gets no message, secret or signature. The line has the same fields,
    /// in this order, for every decision (R46).
    pub(super) fn log(&self, reply: &Reply, node: u64) {
        if !self.is_finished {
            return self.log_client(reply);
        }
        let (chain, level_round) = place(self.consensus);
        tracing::info!(
            target: "quorate::decision",
            key = %self.request.key(),
            kind = self.request.label(),
            chain,
            block_level = level_round.map(|at| at.level.get()),
            round = level_round.map(|at| at.round.get()),
            // Eight digits are enough to tell two messages apart.
            digest = self.digest.map(|digest| format!("{:.8}", digest.to_string())),
            outcome = reply.outcome(),
            reason = reply.reason(),
            node,
            forwarded_by = self.sender.node(),
            client = self.sender.client().map(|client| client.to_string()),
            term = self.entry.map(|entry| entry.term),
            index = self.entry.map(|entry| entry.index),
            // Three decimals are enough.
            ms = (self.started.elapsed().as_secs_f64() * 1_000_000.0).round() / 1_000.0,
            "decision"
        );
    }

    /// Logs the client of a request that the leader refused. Only this node knows it.
    fn log_client(&self, reply: &Reply) {
        let (Reply::Refused(refused), Some(client)) = (reply, self.sender.client()) else {
            return;
        };
        let (chain, level_round) = place(refused.consensus);
        tracing::info!(
            target: "quorate::refused",
            key = %self.request.key(),
            kind = self.request.label(),
            chain,
            block_level = level_round.map(|at| at.level.get()),
            round = level_round.map(|at| at.round.get()),
            reason = reply.reason(),
            %client,
            "the leader refused a request"
        );
    }
}

/// Returns the chain, and the level and round, of a consensus message for the log.
fn place(consensus: Option<(ChainId, Kind, LevelRound)>) -> (Option<String>, Option<LevelRound>) {
    let place = consensus.map(|(chain, _, level_round)| (chain.to_string(), level_round));
    place.unzip()
}
