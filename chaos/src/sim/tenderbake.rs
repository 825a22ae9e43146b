//! Bakers that keep Tenderbake's lock as octez does. They use one key, and each has a separate request key.
//!
//! A baker asks for both votes when it sees a proposal that its lock allows. It locks when it sees the prequorum, whatever
//! the signer has answered. It may miss either, a proposer may show it another payload, and its requests may come late or never.

use std::collections::BTreeMap;
use std::sync::Arc;

use checker::history::Event;
use cli::dev::message::consensus;
use rules::command::BAKERS_FORMAT;
use tezos::{Kind, LevelRound, PublicKeyHash};
use tokio::time::sleep;

use super::baker::is_decision;
use super::dice::{Dice, RngStream};
use super::healing::request_until_decided;
use super::network::Machine;
use super::operator::Operator;
use super::plan::{KeyPlan, MAINNET, level_round};
use super::recorder::key_text;
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::world::World;

/// The rest of the network, and the bakers in it.
struct Chain {
    world: Arc<World>,
    key: PublicKeyHash,
    dice: Dice,
    /// How many of a thousand requests for a preattestation never arrive.
    lost: u64,
    /// The baker whose octez-node is slow at this level, or 0.
    slow: u64,
    /// The log format at the start of this level.
    format: u16,
    /// The last round of this level with a prequorum for each payload.
    prequorums: BTreeMap<u64, LevelRound>,
    /// The round and the payload on which each baker is locked.
    locks: BTreeMap<u64, (LevelRound, u64)>,
}

/// Plays rounds until the time of faults is over.
pub(super) async fn bake(world: Arc<World>, plan: KeyPlan, key: PublicKeyHash) {
    world.history.write(Event::Bakers { key: key_text(key) });
    let mut dice = Dice::new(world.plan.seed, RngStream::Baker, 0);
    let lost = if dice.chance(500) { 400 } else { 0 };
    let format = world.plan.common_format();
    let mut chain = Chain {
        world,
        key,
        dice,
        lost,
        slow: 0,
        format,
        prequorums: BTreeMap::new(),
        locks: BTreeMap::new(),
    };
    let (mut level, mut round) = (plan.start_level, 0);
    while let Some(at) = level_round(level, round).filter(|_| !chain.world.is_healing()) {
        chain.play_round(at, plan.redundant_bakers);
        sleep(chain.world.plan.block_time).await;
        round = round.saturating_add(1);
        if chain.dice.chance(450) || !chain.tells_bakers_apart() {
            chain.update_format();
            (level, round) = (level.saturating_add(1), 0);
            (chain.prequorums, chain.locks) = Default::default();
            chain.slow = if chain.dice.chance(400) {
                chain.dice.between(1, 2)
            } else {
                0
            };
        }
    }
}

/// Checks that a healed cluster signs for bakers that agree: all of them vote in round 0 of `level`, and then in round 1.
pub(super) async fn must_sign(
    world: &Arc<World>,
    machines: &[Machine],
    plan: &KeyPlan,
    level: u32,
) {
    let Some(key) = plan.hash() else { return };
    Operator::new(world).ensure_enabled(key).await;

    for (round, kind) in [
        (0, Kind::Attestation),
        (1, Kind::Preattestation),
        (1, Kind::Attestation),
    ] {
        let Some(at) = level_round(level, round) else {
            return;
        };
        for client in 1..=plan.redundant_bakers {
            let request = SigningRequest {
                client,
                key,
                bytes: consensus(key.curve(), kind, MAINNET, at, 0),
            };
            let answer = request_until_decided(world, machines, &request).await;

            // Every baker may be locked, so the preattestation waits for the last one.
            let may_wait = kind == Kind::Preattestation && client < plan.redundant_bakers;
            if !answer
                .as_ref()
                .is_some_and(|answer| answer.status == 200 || (may_wait && answer.status == 409))
            {
                return world.add_unexplained(format!(
                    "after healing, baker {client} got no {kind} in round {round}: {answer:?}"
                ));
            }
        }
    }
}

impl Chain {
    /// I25 and I26 aren't guaranteed for a level that starts on an older log format. Such a level has only one round and
    /// one proposer, so that the checker needs no exception for it.
    fn tells_bakers_apart(&self) -> bool {
        self.format >= BAKERS_FORMAT
    }

    fn update_format(&mut self) {
        let hosts = self.world.hosts();
        let formats = hosts
            .iter()
            .filter_map(|host| Some(host.running()?.cluster.replica()?.state().format));
        if let Some(format) = formats.max().filter(|format| *format > self.format) {
            self.world.coverage.count(&format!(
                "upgrade: log format {} to {format} with redundant bakers",
                self.format
            ));
            self.format = format;
        }
    }

    fn play_round(&mut self, at: LevelRound, bakers: u64) {
        let (proposed, has_prequorum, is_our_turn) = (
            self.dice.between(0, 1),
            self.dice.chance(500),
            self.dice.chance(200),
        );
        for baker in 1..=bakers {
            if self.dice.chance(200) {
                continue;
            }
            // A threshold key reports competing blocks as a conflict even between two bakers, which I26 forbids.
            let may_propose = baker == 1
                || (self.tells_bakers_apart() && !self.world.plan.is_threshold(self.key));
            if is_our_turn && may_propose {
                // Each has other operations, and after a restart it builds a new block.
                let blocks = [(Kind::Block, baker), (Kind::Block, !baker)];
                let count = if self.dice.chance(300) { 2 } else { 1 };
                self.ask(baker, at, blocks.into_iter().take(count));
            }
            let payload = proposed ^ u64::from(self.dice.chance(200));
            let lock = self.locks.get(&baker);
            let may_vote = lock.is_none_or(|(since, on)| {
                *on == payload || self.prequorums.get(&payload) > Some(since)
            });
            let locks = has_prequorum && payload == proposed && self.dice.chance(700);
            if locks {
                self.locks.insert(baker, (at, payload));
            }
            if !may_vote {
                self.world.coverage.count("baker: kept its lock");
            }
            let arrives = may_vote && !self.dice.chance(self.lost);
            let votes = [
                arrives.then_some(Kind::Preattestation),
                (may_vote || locks).then_some(Kind::Attestation),
            ];
            self.ask(
                baker,
                at,
                votes.into_iter().flatten().map(|kind| (kind, payload)),
            );
        }
        if has_prequorum {
            self.prequorums.insert(proposed, at);
        }
    }

    /// Sends one request after the other, in the background. After a failure, it tries another node.
    fn ask(&mut self, client: u64, at: LevelRound, messages: impl Iterator<Item = (Kind, u64)>) {
        let (world, key) = (Arc::clone(&self.world), self.key);
        let messages = Vec::from_iter(
            messages.map(|(kind, content)| consensus(key.curve(), kind, MAINNET, at, content)),
        );
        let mut dice = Dice::new(self.dice.between(0, u64::MAX), RngStream::Baker, client);
        let lag = dice
            .millis(300, 600)
            .saturating_mul((self.slow == client).into());
        tokio::spawn(async move {
            sleep(lag).await;
            for request in messages
                .into_iter()
                .map(|bytes| SigningRequest { client, key, bytes })
            {
                for _attempt in 0..2 {
                    let longest_ms = if dice.chance(100) { 900 } else { 40 };
                    sleep(dice.millis(0, longest_ms)).await;
                    if world.is_healing() || world.are_bakers_paused() {
                        return;
                    }
                    let timing = RequestTiming {
                        one_way: dice.micros(100, 2_000),
                        client_timeout: SERVER_TIMEOUT,
                    };
                    if is_decision(
                        &send(&world, world.draw_machine(&mut dice), &request, timing).await,
                    ) {
                        break;
                    }
                }
            }
        });
    }
}
