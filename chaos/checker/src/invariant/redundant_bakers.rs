//! Checks that a key with redundant bakers behaves like a single honest baker.
//!
//! - I25: a baker that receives an attestation is locked on its payload. A preattestation for a
//!   later round of that level can be released only if that baker consented by requesting it.
//! - I26: a block is refused as `other_baker` only because of another baker, and as `conflict` only
//!   because of the same baker. Mixing them up would hide a real conflict or raise a false alarm.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Event, Kind};
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct RedundantBakers<'h> {
    /// The keys that have redundant bakers. All others are ignored.
    keys: BTreeSet<&'h str>,
    /// The client that sent each request.
    clients: BTreeMap<u64, u64>,
    /// The clients that have requested each message so far.
    requesters: BTreeMap<MessageId, BTreeSet<u64>>,
    blocks: BTreeMap<WatermarkKey<'h>, BlockRequests>,
    /// The votes for each key, chain and level.
    votes: BTreeMap<(&'h str, &'h str, i64), LevelVotes<'h>>,
}

#[derive(Default)]
struct LevelVotes<'h> {
    /// The line at which an attestation was first delivered, by client and round.
    attestations: BTreeMap<(u64, i64), usize>,
    /// The first release of each round's preattestation.
    preattestations: BTreeMap<i64, Preattestation<'h>>,
}

struct Preattestation<'h> {
    line: ParsedLine<'h>,
    /// The clients that had requested the preattestation when it was released.
    consenting: BTreeSet<u64>,
}

impl<'h> Check<'h> for RedundantBakers<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        if let Event::Bakers { key } = line.event {
            self.keys.insert(key);
        }

        let Some((id, message)) = history.message(line) else {
            return;
        };
        if !self.keys.contains(message.key) {
            return;
        }
        let Some((watermark_key, level_round)) = message.consensus() else {
            return;
        };

        let WatermarkKey { key, chain, kind } = watermark_key;
        let LevelRound { level, round } = level_round;
        let requesters = self.requesters.entry(id).or_default();
        let votes = self.votes.entry((key, chain, level)).or_default();

        match line.event {
            Event::Asked {
                request, client, ..
            } => {
                self.clients.insert(*request, *client);
                requesters.insert(*client);
                if kind == Kind::Block {
                    let blocks = self.blocks.entry(watermark_key).or_default();
                    blocks.add(level_round, *client, id);
                }
            }
            Event::Answered {
                request,
                status: 200,
                ..
            } if kind == Kind::Attestation => {
                if let Some(client) = self.clients.get(request) {
                    votes
                        .attestations
                        .entry((*client, round))
                        .or_insert(line.number);
                }
            }
            Event::Released { .. } | Event::Answered { status: 200, .. }
                if kind == Kind::Preattestation =>
            {
                votes
                    .preattestations
                    .entry(round)
                    .or_insert_with(|| Preattestation {
                        line: *line,
                        consenting: requesters.clone(),
                    });
            }
            Event::Refused { reason, .. } if kind == Kind::Block => {
                // A refusal doesn't identify its client, so any of the requesters can justify it.
                let blocks = self.blocks.entry(watermark_key).or_default();
                let is_justified = match reason.as_str() {
                    "other_baker" => blocks.has_other_baker(level_round, requesters),
                    "conflict" => blocks.has_own_conflict(level_round, id, requesters),
                    _ => true,
                };
                if !is_justified {
                    let text = format!(
                        "{watermark_key} is refused at {level_round} as `{reason}`, which no \
                         request explains"
                    );
                    violations.report(Invariant::I26, line, &[], text);
                }
            }
            _ => {}
        }
    }

    fn finish(&mut self, _history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        // I25 is checked last because an attestation can be delivered after the preattestation.
        for ((key, _, level), votes) in &self.votes {
            for ((client, locked_round), attestation_line) in &votes.attestations {
                for (round, Preattestation { line, consenting }) in &votes.preattestations {
                    if round > locked_round && !consenting.contains(client) {
                        let text = format!(
                            "{key} preattests level {level} round {round} without the consent of \
                             baker {client}, which received the attestation for round \
                             {locked_round}"
                        );
                        violations.report(Invariant::I25, line, &[*attestation_line], text);
                    }
                }
            }
        }
    }
}

/// The blocks that were requested for one key and chain.
#[derive(Default)]
struct BlockRequests(BTreeMap<LevelRound, Vec<BlockRequest>>);

struct BlockRequest {
    client: u64,
    block: MessageId,
}

impl BlockRequests {
    fn add(&mut self, level_round: LevelRound, client: u64, block: MessageId) {
        self.0
            .entry(level_round)
            .or_default()
            .push(BlockRequest { client, block });
    }

    /// Returns whether any of `clients` competes with another baker at or above `level_round`.
    fn has_other_baker(&self, level_round: LevelRound, clients: &BTreeSet<u64>) -> bool {
        self.0
            .range(level_round..)
            .flat_map(|(_, requests)| requests)
            .any(|request| clients.iter().any(|client| *client != request.client))
    }

    /// Returns whether any of `clients` also requested a different block at `level_round`.
    fn has_own_conflict(
        &self,
        level_round: LevelRound,
        block: MessageId,
        clients: &BTreeSet<u64>,
    ) -> bool {
        let Some(requests) = self.0.get(&level_round) else {
            return false;
        };
        requests
            .iter()
            .any(|request| request.block != block && clients.contains(&request.client))
    }
}
