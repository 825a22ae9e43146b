//! Translates a node's audit events into the checker's history format.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use checker::history::{Entry, Event, HighWatermark};
use raft_store::audit::{AuditEvent, AuditSink, AuditedWatermark};
use raft_store::types;
use raft_store::types::EntryId;
use rules::NodeId;
use tezos::{ChainId, PublicKeyHash};

use super::environment::Environment;
use super::fault_point::{FaultPoint, SimProcess};
use super::network::Machine;
use crate::convert::kind;

/// Records what one process does until it ends.
pub struct HistoryRecorder {
    environment: Weak<Environment>,
    machine: Machine,
    process: Arc<SimProcess>,
}

impl HistoryRecorder {
    pub fn new(
        environment: &Arc<Environment>,
        machine: Machine,
        process: &Arc<SimProcess>,
    ) -> Arc<Self> {
        Arc::new(Self {
            environment: Arc::downgrade(environment),
            machine,
            process: Arc::clone(process),
        })
    }
}

impl AuditSink for HistoryRecorder {
    fn emit(&self, NodeId(node): NodeId, event: AuditEvent<'_>) {
        let Some(environment) = self.environment.upgrade() else {
            return;
        };
        // A task that crashes at a fault point keeps running until its next await. A real process
        // would be gone, so whatever it does in between didn't happen.
        if !self.process.is_alive() {
            return;
        }

        let Environment {
            history, coverage, ..
        } = &*environment;
        match event {
            AuditEvent::Boot { counter } => {
                environment.set_node(self.machine, node);
                history.write(Event::Boot { node, counter });
            }
            AuditEvent::Vote {
                term,
                candidate: NodeId(candidate),
            } => {
                let vote = Event::Vote {
                    node,
                    term,
                    candidate,
                };
                history.write(vote);
                if candidate != node {
                    self.process.reach(FaultPoint::SendingVote).ok();
                }
            }
            AuditEvent::BecameLeader { term } => {
                coverage.count("event: leader changed");
                history.write(Event::BecameLeader { node, term });
            }
            AuditEvent::Applied {
                entry: id,
                watermark: raised,
                ..
            } => {
                // A copied disk may be older, so its watermarks would seem to go down.
                if !self.machine.is_copy() {
                    history.write(Event::Applied {
                        node,
                        entry: entry(id),
                        watermark: watermark(raised),
                    });
                }
            }
            // The cluster signs fencing orders on its own, so they have no request to be checked
            // against.
            AuditEvent::Released { bytes, .. } if bytes.starts_with(b"Quorate: ") => {}
            AuditEvent::Released {
                entry: id,
                replayed,
                key,
                bytes,
                signature,
                ..
            } => {
                environment.mempool.add(key, bytes, signature);
                let bytes = hex::encode(bytes);
                // Several nodes may have signed. Only the recorded signature is released.
                if !replayed && environment.distinct_signature_count(&bytes) > 1 {
                    coverage.count("answer: record lost the race");
                }
                history.write(Event::Released {
                    node,
                    entry: id.map(entry),
                    key: key_text(key),
                    bytes,
                    signature: signature.to_string(),
                });
                if replayed {
                    coverage.count("answer: replayed");
                }
                self.process.reach(FaultPoint::ReleasingSignature).ok();
            }
            AuditEvent::Membership {
                entry: id,
                voters,
                keys,
            } => {
                let keys = keys.into_iter().map(|(id, key)| (id.0, key.to_string()));
                history.write(Event::Membership {
                    node,
                    entry: entry(id),
                    voters: voters
                        .iter()
                        .map(|set| set.iter().map(|id| id.0).collect())
                        .collect(),
                    keys: keys.collect(),
                });
            }
            AuditEvent::OtherSigner { key, bytes, .. } => history.write(Event::OtherSigner {
                node,
                key: key_text(key),
                bytes: hex::encode(bytes),
            }),
            AuditEvent::Part { key, bytes, .. } => {
                coverage.count("event: partial signature");
                history.write(Event::Part {
                    node,
                    key: key_text(key),
                    bytes: hex::encode(bytes),
                });
            }
            // A threshold signature is combined by the node, so no simulated signer has recorded
            // it.
            AuditEvent::Signed {
                key,
                bytes,
                signature,
            } if environment.plan.is_threshold(key) => history.write(Event::Signed {
                node,
                key: key_text(key),
                bytes: hex::encode(bytes),
                signature: signature.to_string(),
            }),
            // The simulated signers and disks record these themselves.
            AuditEvent::Proved { .. }
            | AuditEvent::Signed { .. }
            | AuditEvent::Durable { .. }
            | AuditEvent::Truncated { .. } => {}
            AuditEvent::Refused {
                entry: id,
                key,
                bytes,
                reason,
                ..
            } => {
                coverage.count(&format!("refused: {reason}"));
                history.write(Event::Refused {
                    node,
                    entry: id.map(entry),
                    key: key_text(key),
                    bytes: hex::encode(bytes),
                    reason: reason.to_owned(),
                });
            }
        }
    }
}

impl fmt::Debug for HistoryRecorder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "HistoryRecorder({:?})", self.machine)
    }
}

/// Returns the event for an entry that became durable.
#[must_use]
pub fn durable(node: u64, logged: &types::Entry) -> Event {
    Event::Durable {
        node,
        entry: entry(logged.log_id.into()),
        watermark: AuditedWatermark::raised_by(logged).map(watermark),
    }
}

/// Converts an entry ID to the checker's type.
#[must_use]
pub const fn entry(id: EntryId) -> Entry {
    Entry {
        term: id.term,
        index: id.index,
    }
}

/// Converts a high watermark to the checker's type.
#[must_use]
pub fn watermark(watermark: AuditedWatermark) -> HighWatermark {
    HighWatermark {
        key: key_text(watermark.key),
        chain: chain_text(watermark.chain),
        kind: kind(watermark.kind),
        level: watermark.level_round.level.get().into(),
        round: watermark.level_round.round.get().into(),
        digest: watermark.digest,
    }
}

// Base58 encoding takes longer than writing the rest of a history line, so cache the results.
thread_local! {
    static KEY_TEXTS: RefCell<BTreeMap<PublicKeyHash, String>> =
        const { RefCell::new(BTreeMap::new()) };
    static CHAIN_TEXTS: RefCell<BTreeMap<ChainId, String>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// A cached `key.to_string()`.
#[must_use]
pub fn key_text(key: PublicKeyHash) -> String {
    KEY_TEXTS.with_borrow_mut(|texts| texts.entry(key).or_insert_with(|| key.to_string()).clone())
}

fn chain_text(chain: ChainId) -> String {
    CHAIN_TEXTS.with_borrow_mut(|texts| {
        texts
            .entry(chain)
            .or_insert_with(|| chain.to_string())
            .clone()
    })
}
