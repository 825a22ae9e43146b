//! Attacks the look-back with outages, another signer, and octez-nodes that fail in every way.
//!
//! A level takes 100 ms, and the nodes' "minute" is scaled to match. The baker has a large and a
//! small key. No mempool shows the other signer, so only the look-back can stop a block (I27).
//!
//! After the faults, the other signer stops, and one node gets a working octez-node. That must be
//! enough for blocks to be signed again. Finally, every octez-node is pruned and the leader restarts,
//! which must cost nothing (I28).

mod bakery;

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use tokio::time::sleep;

use self::bakery::Bakery;
use super::chain::ChainView;
use super::faults::{crashes, start_fault};
use super::host::Crash;
use super::network::Machine;
use super::operator::Operator;
use super::rng::{RngStream, SimRng};
use super::signer::SignerBehavior;
use super::time::ms;
use super::world::World;
use super::{healing, nemesis};

/// How soon blocks must be signed once one node can read the chain. This allows for an election, a
/// minute in which evidence turns out to be lost, and two leadership transfers.
const RECOVERY_LIMIT: Duration = Duration::from_secs(5);

/// How many blocks show that the cluster has recovered, and how long the baker may need for them.
const PROOF_BLOCKS: u64 = 4;
const PROOF_LIMIT: Duration = Duration::from_secs(15);

/// Runs a schedule of this theme on a new cluster.
pub(super) async fn run(world: &Arc<World>, operator: Operator) {
    let mut script = Script {
        world: Arc::clone(world),
        bakery: Bakery::new(world),
        rng: SimRng::new(world.plan.seed, RngStream::Chain, 1),
    };

    script.pass_first_observation_period();
    let bakery = Arc::clone(&script.bakery);
    tokio::select! {
        () = bakery.bake() => {}
        () = nemesis::run(Arc::clone(world), operator) => {}
        () = script.cause_outages() => {}
    }

    // The baker rests meanwhile, because a membership change counts as complete only in an idle log.
    let voters = healing::restore(world).await;
    tokio::select! {
        () = bakery.bake() => {}
        () = script.recover(&voters) => {}
    }

    let level = bakery.level_after_pauses();
    healing::must_sign(world, &voters, level).await;
}

struct Script {
    world: Arc<World>,
    bakery: Arc<Bakery>,
    rng: SimRng,
}

impl Script {
    /// The keys were enrolled 30 levels before their first one, and the old signer may not have stopped.
    fn pass_first_observation_period(&mut self) {
        if self.rng.chance(400) {
            let levels = self.rng.between_u32(25, 80);
            self.bakery.run_other_signer_for(levels);
            let situation = "look-back: a new key's period passed beside the old signer";
            self.world.coverage.count_once(situation);
        }
        self.bakery.skip_levels(29);
    }

    /// Runs until it is dropped.
    async fn cause_outages(&mut self) {
        loop {
            sleep(self.rng.millis(200, 1_500)).await;
            match self.rng.between(0, 9) {
                0..=2 => self.bake_elsewhere(),
                3 => self.lock_devices().await,
                4 | 5 => self.change_all_views(),
                _ => {
                    let machine = self.world.draw_machine(&mut self.rng);
                    let machine = self
                        .world
                        .leader()
                        .filter(|_| self.rng.chance(400))
                        .unwrap_or(machine);
                    let view = self.draw_view();
                    self.set_view(machine, view);
                }
            }
        }
    }

    /// The baker is down for a while, sometimes with the whole site, and the chain moves on.
    fn bake_elsewhere(&mut self) {
        let levels = self.rng.between_u32(29, 45);
        self.start_other_signer(levels);
        self.bakery.skip_levels(levels);

        if self.rng.chance(200) {
            crashes::crash_all(&self.world, Crash::PowerCut, &mut self.rng);
        }
        if self.rng.chance(600) {
            self.change_all_views();
        }
        self.count_situations_after_gap();
    }

    /// The cluster keeps granting attestations, but can't sign them.
    async fn lock_devices(&mut self) {
        let levels = self.rng.between_u32(30, 45);
        self.start_other_signer(levels);

        let machines = self.world.machines();
        let fault = start_fault(&self.world, "devices locked", &machines, "none signs");
        self.set_signers(SignerBehavior::Fail);
        sleep(self.world.plan.block_time.saturating_mul(levels)).await;
        self.set_signers(SignerBehavior::Healthy);
        self.world.history.record_fault_end(fault);
    }

    fn set_signers(&self, behavior: SignerBehavior) {
        for host in self.world.hosts() {
            host.signers.set_behavior(behavior);
        }
    }

    /// The operator may bake elsewhere during an outage, and may stop doing so too late.
    fn start_other_signer(&mut self, outage_levels: u32) {
        let levels = match self.rng.between(0, 4) {
            0 => return,
            1 => outage_levels.saturating_sub(12),
            2 => outage_levels,
            _ => outage_levels.saturating_add(self.rng.between_u32(1, 90)),
        };
        self.bakery.run_other_signer_for(levels);
    }

    fn change_all_views(&mut self) {
        let shared = self.rng.chance(700).then(|| self.draw_view());
        for machine in self.world.machines() {
            let view = shared.unwrap_or_else(|| self.draw_view());
            self.set_view(machine, view);
        }
    }

    fn draw_view(&mut self) -> ChainView {
        match self.rng.between(0, 11) {
            0 | 1 => ChainView::Down,
            2 => ChainView::Hung,
            3 => ChainView::Slow(self.rng.millis(20, 900)),
            4 => ChainView::Behind(self.rng.between_u32(2, 40)),
            5 => self.draw_pruned_view(),
            6 => ChainView::LaggingBackend,
            7 => ChainView::NoBlocks,
            8 => ChainView::Refusing,
            _ => ChainView::Healthy,
        }
    }

    fn draw_pruned_view(&mut self) -> ChainView {
        let kept = self.rng.between_u32(0, 12);
        ChainView::PrunedBefore(self.world.chain.head().saturating_sub(kept))
    }

    fn set_view(&self, machine: Machine, view: ChainView) {
        self.world.chain.set_view(machine, view);
        let proof = format!("it is {view:?}");
        let fault = start_fault(&self.world, "octez-node changed", &[machine], &proof);
        self.world.history.record_fault_end(fault);
    }

    fn count_situations_after_gap(&self) {
        let World { environment, .. } = &*self.world;
        let Some(leader) = self.world.leader() else {
            return;
        };
        let can_read = |machine| {
            environment.plan.has_octez_node(machine)
                && environment.chain.view(machine) == ChainView::Healthy
        };
        if !self.world.others(leader).into_iter().any(can_read) {
            return;
        }

        if !environment.plan.has_octez_node(leader) {
            let situation = "look-back: a node without octez_node led after a gap";
            environment.coverage.count_once(situation);
        } else if matches!(
            environment.chain.view(leader),
            ChainView::Down | ChainView::Hung
        ) {
            let situation = "look-back: only a follower could read the chain after a gap";
            environment.coverage.count_once(situation);
        }
    }

    /// Repairs one octez-node, and then prunes all of them and restarts the leader.
    async fn recover(&mut self, voters: &[Machine]) {
        self.bakery.run_other_signer_for(0);
        let mut candidates = voters.to_vec();
        candidates.retain(|machine| self.world.plan.has_octez_node(*machine));
        let Some(&repaired) = self.rng.choose(&candidates) else {
            return;
        };

        self.bakery.skip_levels(30);
        let failures = [
            ChainView::Down,
            ChainView::Hung,
            ChainView::Behind(20),
            ChainView::NoBlocks,
            ChainView::Refusing,
        ];
        for machine in voters {
            let view = self.rng.choose(&failures).copied();
            self.set_view(*machine, view.unwrap_or(ChainView::Down));
        }
        let view = if self.rng.chance(300) {
            self.draw_pruned_view()
        } else {
            ChainView::Healthy
        };
        self.set_view(repaired, view);
        self.count_situations_after_gap();
        self.expect_blocks_after(RECOVERY_LIMIT).await;

        // This gap is read while every octez-node works, and no block follows it in time to settle it.
        self.bakery.set_baking_blocks(false);
        for machine in voters {
            self.set_view(*machine, ChainView::Healthy);
        }
        self.bakery.skip_levels(30);
        self.declare_readable(ms(1_500));
        sleep(ms(3_000)).await;

        let pruned = ChainView::PrunedBefore(self.world.chain.head().saturating_sub(20));
        for machine in voters {
            self.set_view(*machine, pruned);
        }
        // A mere transfer would prove less, because the old leader could take over with what it has read.
        if let Some(leader) = self
            .world
            .leader()
            .and_then(|leader| self.world.host(leader))
        {
            leader.crash(Crash::Kill);
            leader.start();
        }
        self.world.wait_for_leader(RECOVERY_LIMIT).await;
        self.bakery.set_baking_blocks(true);
        self.expect_blocks_after(ms(500)).await;
    }

    async fn expect_blocks_after(&self, limit: Duration) {
        self.declare_readable(limit);
        sleep(limit).await;

        let wanted = self.bakery.signed_blocks().saturating_add(PROOF_BLOCKS);
        let end_us = self.world.history.at_us_after(PROOF_LIMIT);
        while self.bakery.signed_blocks() < wanted {
            if self.world.history.at_us() > end_us {
                let text = "blocks are not signed although a node can read the chain";
                return self.world.add_unexplained(text.to_owned());
            }
            sleep(self.world.plan.block_time).await;
        }
    }

    fn declare_readable(&self, limit: Duration) {
        let bound_us = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX);
        self.world.history.write(Event::ChainReadable { bound_us });
    }
}
