//! Misconfigured bakers that try to make the cluster double sign.
//!
//! Several of them use the same key and request conflicting messages. They also repeat requests,
//! retry on other nodes, disconnect early and request old levels.

use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use tezos::{ChainId, Curve, Kind, Level, PublicKeyHash};
use tokio::time::{Instant, sleep, sleep_until};

use super::key_plan::{ImportedLevel, KeyPlan};
use super::network::Machine;
use super::plan::{MAINNET, OTHER_CHAIN, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, SigningResponse, send};
use super::rng::{RngStream, SimRng};
use super::shares;
use super::world::World;

/// The HTTP status for a key that isn't enrolled.
const UNKNOWN_KEY: u16 = 404;

/// A client that requests the messages of each level for one key.
#[derive(Debug)]
pub struct Baker {
    world: Arc<World>,
    client: u64,
    key: PublicKeyHash,
    curve: Curve,
    /// Determines the payload hash, so bakers with different variants conflict.
    variant: u64,
    /// The machine that receives the first attempt of each request.
    home: Machine,
    /// How long after the start of a level this baker acts.
    lag: Duration,
    rng: SimRng,
    plan: KeyPlan,
}

impl Baker {
    pub fn new(world: &Arc<World>, client: u64, plan: &KeyPlan, key: PublicKeyHash) -> Self {
        let mut rng = SimRng::new(world.plan.seed, RngStream::Baker, client);
        let home = world.draw_machine(&mut rng);
        Self {
            world: Arc::clone(world),
            client,
            key,
            curve: plan.curve,
            variant: if plan.conflicting { client } else { 0 },
            home,
            lag: rng.millis(0, 60),
            rng,
            plan: plan.clone(),
        }
    }

    /// Bakes until healing starts. All bakers count levels from the same instant, `began`.
    pub async fn bake(mut self, began: Instant) {
        sleep(self.lag).await;

        let mut step = 0_u32;
        let mut is_enrolled = false;
        while !self.world.is_healing() {
            if !self.world.machines().contains(&self.home) {
                self.home = self.another_machine(self.home);
            }

            let level = self.plan.start_level.saturating_add(step);
            if is_enrolled {
                for (round, kind) in self.draw_messages() {
                    self.request(MAINNET, kind, level, round).await;
                    if self.world.is_healing() {
                        return;
                    }
                }
                self.send_bad_requests(level).await;
            } else {
                is_enrolled = self.send_first_requests().await;
            }

            step = step.saturating_add(1);
            let offset = self.world.plan.block_time.saturating_mul(step);
            match began.checked_add(offset.saturating_add(self.lag)) {
                Some(next_level_at) if next_level_at > Instant::now() => {
                    sleep_until(next_level_at).await
                }
                // This baker has fallen behind, so skip to the current level.
                _ => step = step.max(self.world.plan.levels_in(began.elapsed())),
            }
        }
    }

    /// Draws the messages of one level: attestations, and some blocks and preattestations.
    /// Sometimes there is a second round.
    fn draw_messages(&mut self) -> Vec<(u32, Kind)> {
        let mut messages = Vec::new();
        let rounds = if self.rng.chance(150) { 2 } else { 1 };
        for round in 0..rounds {
            if self.rng.chance(300) {
                messages.push((round, Kind::Block));
            }
            if self.rng.chance(500) {
                messages.push((round, Kind::Preattestation));
            }
            messages.push((round, Kind::Attestation));
        }
        messages
    }

    /// Requests a signature, retrying on other nodes until one of them signs or refuses.
    async fn request(&mut self, chain: ChainId, kind: Kind, level: u32, round: u32) {
        let Some(at) = level_round(level, round) else {
            return;
        };
        let bytes = consensus(self.curve, kind, chain, at, self.variant);

        let mut machine = self.home;
        for _attempt in 0..4 {
            let answer = self.send(machine, bytes.clone()).await;
            if answer.is_decision() || self.world.is_healing() {
                break;
            }

            machine = self.another_machine(machine);
            self.world.coverage.count("baker: retried on another node");
            let pause = self.rng.millis(1, 60);
            sleep(pause).await;
        }
    }

    /// Occasionally sends requests that a correct baker never would.
    async fn send_bad_requests(&mut self, level: u32) {
        // An attacker who controls the baker host must not be able to take the funds.
        if self.plan.is_threshold && self.rng.chance(200) {
            self.send(self.home, shares::drain_operation(self.key))
                .await;
        }
        if self.plan.bakers == 1 {
            return;
        }

        if self.rng.chance(120) {
            // A load balancer repeats a request after it has lost the answer.
            let machine = self.another_machine(self.home);
            if let Some(bytes) = self.attestation(level, self.variant) {
                self.send(machine, bytes).await;
            }
        }

        // An old level, usually with a different payload.
        if self.rng.chance(120) {
            let levels_back = self.rng.between_u32(1, 4);
            let variant = self.rng.between(0, 9);
            if let Some(bytes) = self.attestation(level.saturating_sub(levels_back), variant) {
                self.send(self.home, bytes).await;
            }
        }

        // The current level, with a payload that no baker normally uses.
        if self.rng.chance(60)
            && let Some(bytes) = self.attestation(level, 77)
        {
            let machine = self.another_machine(self.home);
            self.send(machine, bytes).await;
        }

        // A level far in the future. It can't be an attestation, because if it were signed, the
        // attestation that healing requests would be below the watermark.
        if self.rng.chance(25)
            && let Some(at) = level_round(level.saturating_add(1_000_000), 0)
        {
            let kind = Kind::Preattestation;
            let bytes = consensus(self.curve, kind, MAINNET, at, self.variant);
            self.send(self.home, bytes).await;
        }
    }

    /// Tests the limits of a new key before any watermark protects it. The cluster must refuse a
    /// level below the first level, and the level and round that a previous signer has signed.
    ///
    /// Returns `false` if the key isn't enrolled yet.
    async fn send_first_requests(&mut self) -> bool {
        if let Some(too_low) = self.plan.first_level.checked_sub(1)
            && let Some(at) = level_round(too_low, 0)
        {
            let bytes = consensus(self.curve, Kind::Block, MAINNET, at, self.variant);
            let answer = self.send(self.home, bytes).await;
            if answer.status == UNKNOWN_KEY {
                return false;
            }
        }

        if let Some(ImportedLevel { level, round }) = self.plan.import {
            self.request(MAINNET, Kind::Attestation, level, round.unwrap_or(0))
                .await;
        }

        // Try the extreme levels on another chain, where they can't block the rest of the run.
        if self.plan.first_level == 0 && self.rng.chance(100) {
            let edge = if self.rng.chance(500) {
                0
            } else {
                Level::MAX.get()
            };
            self.request(OTHER_CHAIN, Kind::Preattestation, edge, 0)
                .await;
        }

        true
    }

    async fn send(&mut self, machine: Machine, bytes: Vec<u8>) -> SigningResponse {
        while self.world.are_bakers_paused() {
            sleep(Duration::from_millis(10)).await;
        }

        let client_timeout = if self.rng.chance(40) {
            self.world.coverage.count("baker: closed the connection");
            self.rng.millis(1, 30)
        } else {
            SERVER_TIMEOUT
        };
        let timing = RequestTiming {
            one_way: self.rng.micros(100, 2_000),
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
        Some(consensus(
            self.curve,
            Kind::Attestation,
            MAINNET,
            at,
            variant,
        ))
    }

    fn another_machine(&mut self, machine: Machine) -> Machine {
        let others = self.world.others(machine);
        *self.rng.choose(&others).unwrap_or(&machine)
    }
}
