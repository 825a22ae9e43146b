//! Redundant bakers that follow Tenderbake's locking rules, as Octez does.
//!
//! The bakers use the same consensus key but separate authorized keys. A baker requests both votes
//! when it sees a proposal that its lock allows, and locks when it sees a prequorum, regardless of
//! the signer's response. It can miss either event or see a different payload than the others, and
//! its requests can arrive late or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use tezos::{Kind, LevelRound, PublicKeyHash};
use tokio::time::sleep;

use super::key_plan::KeyPlan;
use super::network::Machine;
use super::operator::Operator;
use super::plan::{MAINNET, level_round};
use super::probe::request_until_decided;
use super::recorder::key_text;
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::rng::{RngStream, SimRng};
use super::world::World;

/// The consensus state of the current level.
struct Chain {
    world: Arc<World>,
    key: PublicKeyHash,
    rng: SimRng,
    preattestations_lost_per_mille: u64,
    /// The baker whose octez-node is slow at this level.
    slow_baker: Option<u64>,
    /// The last round of this level with a prequorum for each payload.
    prequorums: BTreeMap<u64, LevelRound>,
    locks: BTreeMap<u64, Lock>,
}

/// The last prequorum that a baker has seen.
struct Lock {
    since: LevelRound,
    payload: u64,
}

/// Plays rounds until healing starts.
pub(super) async fn bake(world: Arc<World>, plan: KeyPlan, key: PublicKeyHash) {
    world.history.write(Event::Bakers { key: key_text(key) });
    let mut rng = SimRng::new(world.plan.seed, RngStream::Baker, 0);
    let preattestations_lost_per_mille = if rng.chance(500) { 400 } else { 0 };
    let mut chain = Chain {
        world,
        key,
        rng,
        preattestations_lost_per_mille,
        slow_baker: None,
        prequorums: BTreeMap::new(),
        locks: BTreeMap::new(),
    };

    let mut level = plan.start_level;
    let mut round = 0;
    while !chain.world.is_healing()
        && let Some(at) = level_round(level, round)
    {
        chain.play_round(at, plan.redundant_bakers);
        sleep(chain.world.plan.block_time).await;

        if chain.rng.chance(450) {
            chain.start_level();
            level = level.saturating_add(1);
            round = 0;
        } else {
            round = round.saturating_add(1);
        }
    }
}

/// Checks that a healed cluster signs for bakers that agree: all of them vote in round 0 of
/// `level`, and then in round 1.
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
    fn start_level(&mut self) {
        self.prequorums.clear();
        self.locks.clear();
        self.slow_baker = if self.rng.chance(400) {
            Some(self.rng.between(1, 2))
        } else {
            None
        };
    }

    fn play_round(&mut self, at: LevelRound, bakers: u64) {
        let proposed = self.rng.between(0, 1);
        let has_prequorum = self.rng.chance(500);
        let has_baking_rights = self.rng.chance(200);

        for baker in 1..=bakers {
            let misses_round = self.rng.chance(200);
            if misses_round {
                continue;
            }
            if has_baking_rights {
                self.propose(baker, at);
            }

            // There are two payloads, 0 and 1. Sometimes the proposer shows this baker the other
            // one.
            let payload = proposed ^ u64::from(self.rng.chance(200));
            let sees_prequorum = has_prequorum && payload == proposed && self.rng.chance(700);
            self.vote(baker, at, payload, sees_prequorum);
        }

        if has_prequorum {
            self.prequorums.insert(proposed, at);
        }
    }

    fn propose(&mut self, baker: u64, at: LevelRound) {
        // A threshold key reports competing blocks as a conflict even between two bakers, which I26
        // forbids.
        let may_propose = baker == 1 || !self.world.plan.is_threshold(self.key);
        if !may_propose {
            return;
        }

        // Each baker includes different operations, and builds another block if it restarts.
        let mut blocks = vec![self.message(Kind::Block, at, baker)];
        if self.rng.chance(300) {
            blocks.push(self.message(Kind::Block, at, !baker));
        }
        self.spawn_requests(baker, blocks);
    }

    fn vote(&mut self, baker: u64, at: LevelRound, payload: u64, sees_prequorum: bool) {
        // A locked baker votes for another payload only if that has a more recent prequorum.
        let may_vote = self.locks.get(&baker).is_none_or(|lock| {
            lock.payload == payload || self.prequorums.get(&payload) > Some(&lock.since)
        });
        if sees_prequorum {
            self.locks.insert(baker, Lock { since: at, payload });
        }
        if !may_vote {
            self.world.coverage.count("baker: kept its lock");
        }

        let mut votes = Vec::new();
        if may_vote && !self.rng.chance(self.preattestations_lost_per_mille) {
            votes.push(self.message(Kind::Preattestation, at, payload));
        }
        if may_vote || sees_prequorum {
            votes.push(self.message(Kind::Attestation, at, payload));
        }
        self.spawn_requests(baker, votes);
    }

    fn message(&self, kind: Kind, at: LevelRound, content: u64) -> Vec<u8> {
        consensus(self.key.curve(), kind, MAINNET, at, content)
    }

    /// Requests the messages in order, in the background, and retries each failure once.
    fn spawn_requests(&mut self, client: u64, messages: Vec<Vec<u8>>) {
        let world = Arc::clone(&self.world);
        let key = self.key;
        let mut rng = SimRng::new(self.rng.between(0, u64::MAX), RngStream::Baker, client);
        let lag_if_slow = rng.millis(300, 600);
        let lag = if self.slow_baker == Some(client) {
            lag_if_slow
        } else {
            Duration::ZERO
        };

        tokio::spawn(async move {
            sleep(lag).await;
            for bytes in messages {
                let request = SigningRequest { client, key, bytes };
                for _attempt in 0..2 {
                    let longest_ms = if rng.chance(100) { 900 } else { 40 };
                    sleep(rng.millis(0, longest_ms)).await;
                    if world.is_healing() || world.are_bakers_paused() {
                        return;
                    }

                    let timing = RequestTiming {
                        one_way: rng.micros(100, 2_000),
                        client_timeout: SERVER_TIMEOUT,
                    };
                    let machine = world.draw_machine(&mut rng);
                    let answer = send(&world, machine, &request, timing).await;
                    if answer.is_decision() {
                        break;
                    }
                }
            }
        });
    }
}
