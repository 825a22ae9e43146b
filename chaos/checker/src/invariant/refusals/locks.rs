//! Decides whether the rules for redundant bakers explain a refused vote.
//!
//! Any request may have been granted, whatever its client was told, so a request is enough to show
//! that a baker may be locked. Consent is certain only once the baker has received its response.
//!
//! The rules explain two kinds of refusal:
//!
//! - An attestation, if another baker has requested a later preattestation.
//! - A preattestation above round 0 that isn't signed yet, if another baker has requested an
//!   attestation at that level or a later one, and hasn't consented by requesting the same message.
//!
//! An operator command never excuses a refusal that a node attributes to another baker.

use std::collections::BTreeMap;

use crate::history::Kind;
use crate::message::LevelRound;
use crate::parsed::{MessageId, WatermarkKey};

/// A request for a consensus message.
#[derive(Clone, Copy)]
pub(super) struct Request<'h> {
    pub(super) client: u64,
    pub(super) message: MessageId,
    pub(super) watermark_key: WatermarkKey<'h>,
    pub(super) level_round: LevelRound,
    pub(super) line: usize,
}

#[derive(Default)]
pub(super) struct Locks<'h> {
    /// The highest request of each client.
    highest: BTreeMap<WatermarkKey<'h>, BTreeMap<u64, LevelRound>>,
    /// The line at which a client was first told that a message must wait for another baker.
    consents: BTreeMap<(MessageId, u64), usize>,
    /// The line at which a message was first delivered with a signature.
    signed: BTreeMap<MessageId, usize>,
}

impl<'h> Locks<'h> {
    pub(super) fn on_request(&mut self, request: Request<'h>) {
        let clients = self.highest.entry(request.watermark_key).or_default();
        let highest = clients.entry(request.client).or_insert(request.level_round);
        *highest = request.level_round.max(*highest);
    }

    pub(super) fn on_consent(&mut self, request: Request<'h>, line: usize) {
        self.consents
            .entry((request.message, request.client))
            .or_insert(line);
    }

    pub(super) fn on_signature(&mut self, request: Request<'h>, line: usize) {
        self.signed.entry(request.message).or_insert(line);
    }

    /// Returns whether another baker's requests could have caused the refusal of `request`.
    pub(super) fn explain_refusal(&self, request: Request<'h>) -> bool {
        let other_bakers = |kind| {
            let clients = self.highest.get(&WatermarkKey {
                kind,
                ..request.watermark_key
            });
            clients
                .into_iter()
                .flatten()
                .filter(|(client, _)| **client != request.client)
        };
        let precedes_request = |line: Option<&usize>| line.is_some_and(|line| *line < request.line);

        match request.watermark_key.kind {
            Kind::Block => false,
            Kind::Attestation => other_bakers(Kind::Preattestation)
                .any(|(_, highest)| *highest > request.level_round),
            Kind::Preattestation => {
                if request.level_round.round == 0
                    || precedes_request(self.signed.get(&request.message))
                {
                    return false;
                }

                // The cluster remembers only a baker's latest attestation, so one at a later level
                // may hide a lock at this level.
                other_bakers(Kind::Attestation).any(|(client, highest)| {
                    highest.level >= request.level_round.level
                        && !precedes_request(self.consents.get(&(request.message, *client)))
                })
            }
        }
    }
}
