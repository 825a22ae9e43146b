//! The bakers. Several of them share a key and send conflicting messages.
//!
//! They also repeat requests, try another node after a failure, close connections early, and
//! sometimes send old messages.

use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use tezos::{ChainId, Curve, Kind, Level, PublicKeyHash};
use tokio::time::{Instant, sleep, sleep_until};

use super::dice::{Dice, RngStream};
use super::network::Machine;
use super::plan::{KeyPlan, MAINNET, OTHER_CHAIN, level_round};
use super::request::{Answer, RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::shares;
use super::world::World;

/// One baker.
#[derive(Debug)]
pub struct Baker {
    world: Arc<World>,
    client: u64,
    key: PublicKeyHash,
    curve: Curve,
    variant: u64,
    home: Machine,
    lag: Duration,
    dice: Dice,
    plan: KeyPlan,
}

impl Baker {
    /// Creates a baker for a key.
    pub fn new(world: &Arc<World>, client: u64, plan: &KeyPlan, key: PublicKeyHash) -> Self {
        let mut dice = Dice::new(world.plan.seed, RngStream::Baker, client);
        let home = world.draw_machine(&mut dice);
        Self {
            world: Arc::clone(world),
            client,
            key,
            curve: plan.curve,
            variant: if plan.conflicting { client } else { 0 },
            home,
            lag: dice.millis(0, 60),
            dice,
            plan: plan.clone(),
        }
    }

    /// Sends requests until the time of faults is over.
    pub async fn bake(mut self, began: Instant) {
        sleep(self.lag).await;
        let mut step = 0_u32;
        let mut is_enrolled = false;
        while !self.world.is_healing() {
            if !self.world.machines().contains(&self.home) {
                self.home = self.another_machine(self.home);
            }
            let level = self.plan.start_level.saturating_add(step);
            if !is_enrolled {
                is_enrolled = self.send_first_requests().await;
            } else {
                for (round, kind) in self.draw_messages() {
                    self.request(MAINNET, kind, level, round).await;
                    if self.world.is_healing() {
                        return;
                    }
                }
                self.send_bad_requests(level).await;
            }
            step = step.saturating_add(1);
            let next = self.world.plan.block_time.saturating_mul(step);
            let next = began.checked_add(next.saturating_add(self.lag));
            match next.filter(|next| *next > Instant::now()) {
                Some(next) => sleep_until(next).await,
                // This baker is too slow: skip to the current level.
                None => step = step.max(self.current_step(began)),
            }
        }
    }

    fn current_step(&self, began: Instant) -> u32 {
        let level = self.world.plan.block_time.as_millis().max(1);
        let passed = began.elapsed().as_millis().checked_div(level);
        passed
            .and_then(|passed| u32::try_from(passed).ok())
            .unwrap_or(0)
    }

    /// Draws the messages of one level: attestations, and some blocks and preattestations.
    /// Sometimes there is a second round.
    fn draw_messages(&mut self) -> Vec<(u32, Kind)> {
        let mut messages = Vec::new();
        let rounds = if self.dice.chance(150) { 2 } else { 1 };
        for round in 0..rounds {
            if self.dice.chance(300) {
                messages.push((round, Kind::Block));
            }
            if self.dice.chance(500) {
                messages.push((round, Kind::Preattestation));
            }
            messages.push((round, Kind::Attestation));
        }
        messages
    }

    /// Requests a signature, from other nodes too if there is no decision.
    async fn request(&mut self, chain: ChainId, kind: Kind, level: u32, round: u32) {
        let Some(at) = level_round(level, round) else {
            return;
        };
        let bytes = consensus(self.curve, kind, chain, at, self.variant);
        let mut machine = self.home;
        for _attempt in 0..4 {
            let answer = self.send(machine, bytes.clone()).await;
            if is_decision(&answer) || self.world.is_healing() {
                break;
            }
            machine = self.another_machine(machine);
            self.world.coverage.count("baker: retried on another node");
            let pause = self.dice.millis(1, 60);
            sleep(pause).await;
        }
    }

    /// Sends requests that a baker should not send.
    async fn send_bad_requests(&mut self, level: u32) {
        // Whoever has the machine of the baker must not get the funds.
        if self.plan.is_threshold && self.dice.chance(200) {
            self.send(self.home, shares::drain_operation(self.key))
                .await;
        }
        if self.plan.bakers == 1 {
            return;
        }
        if self.dice.chance(120) {
            // A load balancer repeats a request after it has lost the answer.
            let machine = self.another_machine(self.home);
            if let Some(bytes) = self.attestation(level, self.variant) {
                self.send(machine, bytes).await;
            }
        }
        if self.dice.chance(120) {
            let back = u32::try_from(self.dice.between(1, 4)).unwrap_or(1);
            let variant = self.dice.between(0, 9);
            if let Some(bytes) = self.attestation(level.saturating_sub(back), variant) {
                self.send(self.home, bytes).await;
            }
        }
        if self.dice.chance(60)
            && let Some(bytes) = self.attestation(level, 77)
        {
            let machine = self.another_machine(self.home);
            self.send(machine, bytes).await;
        }
        // Not an attestation: the one after healing must be above all earlier ones.
        if self.dice.chance(25)
            && let Some(at) = level_round(level.saturating_add(1_000_000), 0)
        {
            let kind = Kind::Preattestation;
            let bytes = consensus(self.curve, kind, MAINNET, at, self.variant);
            self.send(self.home, bytes).await;
        }
    }

    /// Requests messages that must not be signed: below the first level, before any watermark
    /// protects the key, and at the level and round that another signer has signed. Returns false
    /// if the key is not enrolled yet.
    async fn send_first_requests(&mut self) -> bool {
        let below = self.plan.first_level.checked_sub(1);
        if let Some(at) = below.and_then(|below| level_round(below, 0)) {
            let bytes = consensus(self.curve, Kind::Block, MAINNET, at, self.variant);
            if self.send(self.home, bytes).await.status == UNKNOWN_KEY {
                return false;
            }
        }
        if let Some((level, round)) = self.plan.import {
            let round = round.unwrap_or(0);
            let kind = Kind::Attestation;
            self.request(MAINNET, kind, level, round).await;
        }
        if self.plan.first_level == 0 && self.dice.chance(100) {
            let edge = if self.dice.chance(500) {
                0
            } else {
                Level::MAX.get()
            };
            let kind = Kind::Preattestation;
            self.request(OTHER_CHAIN, kind, edge, 0).await;
        }
        true
    }

    async fn send(&mut self, machine: Machine, bytes: Vec<u8>) -> Answer {
        while self.world.are_bakers_paused() {
            sleep(Duration::from_millis(10)).await;
        }
        let client_timeout = if self.dice.chance(40) {
            self.world.coverage.count("baker: closed the connection");
            self.dice.millis(1, 30)
        } else {
            SERVER_TIMEOUT
        };
        let timing = RequestTiming {
            one_way: self.dice.micros(100, 2_000),
            client_timeout,
        };
        let request = SigningRequest {
            client: self.client,
            key: self.key,
            bytes,
        };
        send(&self.world, machine, &request, timing).await
    }

    fn attestation(&self, level: u32, variant: u64) -> Option<Vec<u8>> {
        let at = level_round(level, 0)?;
        let kind = Kind::Attestation;
        Some(consensus(self.curve, kind, MAINNET, at, variant))
    }

    fn another_machine(&mut self, machine: Machine) -> Machine {
        let others = self.world.others(machine);
        *self.dice.one_of(&others).unwrap_or(&machine)
    }
}

/// The HTTP status for a key that is not enrolled.
const UNKNOWN_KEY: u16 = 404;

/// Returns whether a node has signed or refused, so that no other node need be asked.
pub(super) fn is_decision(answer: &Answer) -> bool {
    !matches!(answer.status, 0 | 500 | 502 | 503)
}
