//! I25 and I26: a key with several bakers acts as one honest baker, and raises no false alarm.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Event, Kind};
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct RedundantBakers<'c> {
    keys: BTreeSet<&'c str>,
    /// The client of each request.
    clients: BTreeMap<u64, u64>,
    /// The clients that have asked for each message so far.
    askers: BTreeMap<MessageId, BTreeSet<u64>>,
    /// The requested blocks, with their clients.
    blocks: BTreeMap<WatermarkKey<'c>, BTreeMap<LevelRound, Vec<(u64, MessageId)>>>,
    /// By key, chain and level.
    votes: BTreeMap<(&'c str, &'c str, i64), Votes<'c>>,
}

/// The votes of one level.
#[derive(Default)]
struct Votes<'c> {
    /// The line at which a client first got the attestation of a round.
    attestations: BTreeMap<(u64, i64), usize>,
    /// The first release of the preattestation of a round, and the clients that had asked for it by then.
    preattestations: BTreeMap<i64, (ParsedLine<'c>, BTreeSet<u64>)>,
}

impl<'c> Check<'c> for RedundantBakers<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        if let Event::Bakers { key } = parsed.event {
            self.keys.insert(key);
        }
        let Some((id, message)) = history
            .message(parsed)
            .filter(|(_, it)| self.keys.contains(it.key))
        else {
            return;
        };
        let Some((of, at)) = message.consensus() else {
            return;
        };
        let (askers, votes) = (
            self.askers.entry(id).or_default(),
            self.votes.entry((of.key, of.chain, at.level)).or_default(),
        );
        match (parsed.event, of.kind) {
            (
                Event::Asked {
                    request, client, ..
                },
                kind,
            ) => {
                self.clients.insert(*request, *client);
                askers.insert(*client);
                if kind == Kind::Block {
                    self.blocks
                        .entry(of)
                        .or_default()
                        .entry(at)
                        .or_default()
                        .push((*client, id));
                }
            }
            (
                Event::Answered {
                    request,
                    status: 200,
                    ..
                },
                Kind::Attestation,
            ) => {
                if let Some(client) = self.clients.get(request) {
                    votes
                        .attestations
                        .entry((*client, at.round))
                        .or_insert(parsed.line);
                }
            }
            (
                Event::Released { .. } | Event::Answered { status: 200, .. },
                Kind::Preattestation,
            ) => {
                votes
                    .preattestations
                    .entry(at.round)
                    .or_insert_with(|| (*parsed, askers.clone()));
            }
            (Event::Refused { reason, .. }, Kind::Block) => {
                let blocks = self.blocks.entry(of).or_default();
                let is_right = match &**reason {
                    "other_baker" => blocks
                        .range(at..)
                        .flat_map(|(_, all)| all)
                        .any(|(client, _)| askers.iter().any(|it| it != client)),
                    "conflict" => blocks
                        .get(&at)
                        .into_iter()
                        .flatten()
                        .any(|(client, other)| *other != id && askers.contains(client)),
                    _ => true,
                };
                if !is_right {
                    found.add(
                        Invariant::I26,
                        parsed,
                        &[],
                        format!("{of} is refused at {at} as `{reason}`, which no request explains"),
                    );
                }
            }
            _ => {}
        }
    }

    /// Only now, because the attestation may come after the preattestation.
    fn finish(&mut self, _history: &'c ParsedHistory<'c>, found: &mut Violations) {
        for ((key, _, level), votes) in &self.votes {
            for ((client, round), line) in &votes.attestations {
                for (later, (parsed, askers)) in &votes.preattestations {
                    if later > round && !askers.contains(client) {
                        let text = format!(
                            "{key} preattests level {level} round {later} without the consent of baker {client}, which got \
                             the attestation of round {round}"
                        );
                        found.add(Invariant::I25, parsed, &[*line], text);
                    }
                }
            }
        }
    }
}
