//! Scripted schedules that check failover times and leadership stability.
//!
//! Random faults show that the cluster never double signs, but not that failovers are fast or that
//! elections are rare. Each drill therefore injects one known fault and expects a specific outcome.
//! The seed selects the drill.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::fault_tolerance::ToleranceCheck;
use super::faults::disks::restore_with_memory;
use super::faults::partial_failure::PartialFailure;
use super::host::{Crash, Host};
use super::keys::pair;
use super::network::{Filter, LinkConditions, Machine};
use super::operator::Operator;
use super::probe::attest;
use super::rng::{RngStream, SimRng};
use super::script::{ScriptResult, ensure};
use super::theme::{DRILL_COUNT, KEYSTORE_CHANGES};
use super::time::ms;
use super::world::World;

/// A leader notices a stalled disk after 1.1 s, and then gives it 10 s to recover.
const LASTING_STALL: Duration = ms(11_500);

/// A cluster, with the roles that its nodes had when the drill began.
struct Drill {
    world: Arc<World>,
    leader: Arc<Host>,
    followers: [Arc<Host>; 2],
    /// The last level that was requested.
    level: u32,
}

/// Runs the drill that the seed selects.
pub(super) async fn run(world: &Arc<World>) {
    sleep(ms(1_000)).await;
    let result = match Drill::new(world) {
        Some(drill) => drill.run().await,
        None => Err("there is no leader".to_owned()),
    };
    if let Err(problem) = result {
        world.add_unexplained(problem);
    }
}

/// Runs a drill in which a node must fall behind, which can't happen while the log is idle.
async fn while_log_grows(
    world: &Arc<World>,
    drill: impl Future<Output = ScriptResult>,
) -> ScriptResult {
    let append_entries = async {
        loop {
            sleep(ms(1_500)).await;
            Operator::new(world).add_entries(1).await;
        }
    };
    tokio::select! {
        biased;
        result = drill => result,
        never = append_entries => never,
    }
}

fn term(host: &Host) -> Option<u64> {
    Some(host.running()?.cluster.view().borrow().term)
}

fn applied_index(host: &Host) -> Option<u64> {
    host.running()?.cluster.view().borrow().applied
}

impl Drill {
    fn new(world: &Arc<World>) -> Option<Self> {
        let leader = world.leader()?;
        let followers = world
            .others(leader)
            .into_iter()
            .filter_map(|machine| world.host(machine));
        Some(Self {
            world: Arc::clone(world),
            leader: world.host(leader)?,
            followers: followers.collect::<Vec<_>>().try_into().ok()?,
            level: world.plan.keys.first()?.start_level,
        })
    }

    async fn run(mut self) -> ScriptResult {
        let leader = self.leader.machine;
        let [first, second] = self.follower_machines();
        let world = Arc::clone(&self.world);

        match world.plan.seed % DRILL_COUNT {
            1 => self.follower_is_cut_off().await,
            2 => self.leader_hangs().await,
            3 => while_log_grows(&world, self.follower_is_restored()).await,
            4 => self.voter_restarts().await,
            5 => self.requests_overlap().await,
            6 => self.kill_leader_during(PartialFailure::Disk(first)).await,
            7 => {
                let failure = PartialFailure::Links(vec![(second, first)], Filter::Requests);
                self.kill_leader_during(failure).await
            }
            8 => {
                let links = vec![(leader, first), (second, first)];
                self.kill_leader_during(PartialFailure::Links(links, Filter::Raft))
                    .await
            }
            9 => {
                let links = vec![(first, second), (second, first)];
                self.kill_leader_during(PartialFailure::Links(links, Filter::LargerThan(400)))
                    .await
            }
            10 => while_log_grows(&world, self.distant_leader_loses_power()).await,
            11 => self.leadership_follows_the_baker().await,
            12 => self.first_entries_are_lost().await,
            KEYSTORE_CHANGES => self.keystore_changes().await,
            _ => self.disks_stall().await,
        }
    }

    fn follower_machines(&self) -> [Machine; 2] {
        self.followers.each_ref().map(|host| host.machine)
    }

    /// The status must not claim that the leader can fail while a follower is unable to take over.
    async fn kill_leader_during(&self, failure: PartialFailure) -> ScriptResult {
        let check = ToleranceCheck {
            partial_failure: Some(failure),
            victim: self.leader.machine,
            crash: Crash::Kill,
        };
        check
            .run(&self.world, &self.world.machines(), self.level)
            .await;
        Ok(())
    }

    /// Requests the next level once, and returns whether it is signed in time.
    async fn sign_next_level(&mut self, machine: Machine, within_ms: u64) -> bool {
        self.level = self.level.saturating_add(1);
        attest(&self.world, machine, self.level, ms(within_ms)).await
    }

    /// Sets the latency between all nodes, and gives them time to measure it.
    async fn set_latency(&self, round_trip_ms: u64) {
        for machine in self.world.machines() {
            self.world.network.set_rtt(machine, round_trip_ms);
        }
        sleep(ms(3_000)).await;
    }

    /// Checks that the leader stays in place and fault tolerance remains at one for `time_ms`.
    async fn ensure_stable(&self, time_ms: u64) -> ScriptResult {
        let began = Instant::now();
        let initial_term = term(&self.leader);
        while began.elapsed() < ms(time_ms) {
            sleep(ms(50)).await;
            ensure(
                term(&self.leader) == initial_term && self.leader.is_leader(),
                "a healthy leader was replaced",
            )?;
            let mut hosts = self.world.hosts().into_iter();
            ensure(
                hosts.all(|host| host.fault_tolerance() == Some(1)),
                "a healthy cluster did not report a fault tolerance of 1",
            )?;
        }
        Ok(())
    }

    /// A follower that briefly stops receiving heartbeats must not depose the leader.
    async fn follower_is_cut_off(&self) -> ScriptResult {
        let network = &self.world.network;
        for follower in &self.followers {
            network.set_filter(self.leader.machine, follower.machine, Some(Filter::Raft));
            self.ensure_stable(1_000).await?;
            network.heal();
            self.ensure_stable(1_500).await?;
        }
        Ok(())
    }

    /// A leader whose disk hangs must keep signing through its followers' disks, and then step
    /// down.
    async fn leader_hangs(&mut self) -> ScriptResult {
        let leader = self.leader.machine;
        let began = Instant::now();
        PartialFailure::Disk(leader).start(&self.world);
        while !self.followers.iter().any(|host| host.is_leader()) {
            ensure(
                began.elapsed() < LASTING_STALL,
                "a leader with a hanging disk did not step down",
            )?;
            ensure(
                self.sign_next_level(leader, 100).await,
                "signing waited for the leader's hanging disk",
            )?;
            sleep(ms(500)).await;
        }

        ensure(
            self.sign_next_level(leader, 200).await,
            "a request was not signed in time after the leader stepped down",
        )
    }

    /// A follower that is restored from a VM snapshot must exit without disturbing the leader.
    async fn follower_is_restored(&self) -> ScriptResult {
        let [restored, _] = &self.followers;
        let initial_term = term(&self.leader);
        let mut rng = SimRng::new(self.world.plan.seed, RngStream::Nemesis, 0);
        restore_with_memory(&self.world, restored, &mut rng).await;

        ensure(
            term(&self.leader) == initial_term,
            "a restored follower disrupted the leader",
        )?;
        ensure(
            restored.process().is_none(),
            "a restored follower is still running",
        )
    }

    /// A restarted node must wait before it votes. The unreachable node might just be far away, and
    /// know that the restarted node's disk was rolled back.
    async fn voter_restarts(&self) -> ScriptResult {
        let [restarted, _] = &self.followers;
        let initial_term = term(&self.leader);

        restarted.crash(Crash::Kill);
        self.leader.crash(Crash::PowerCut);
        sleep(ms(50)).await;
        restarted.start();
        sleep(ms(1_900)).await;

        ensure(
            term(restarted) == initial_term,
            "a restarted node voted before a distant peer could have reported a rollback",
        )
    }

    /// A request must take one round trip even while earlier ones are in flight. The limit is
    /// looser for the shorter gap, at which the Raft messages overtake each other.
    async fn requests_overlap(&mut self) -> ScriptResult {
        self.set_latency(200).await;
        for (gap_ms, within_ms) in [(60_u64, 240), (2, 2_000)] {
            self.level = self.level.saturating_add(1);
            let request = async |number: u64| {
                sleep(ms(gap_ms.saturating_mul(number))).await;
                attest(&self.world, self.leader.machine, self.level, ms(within_ms)).await
            };

            let signed = join_all((0..12).map(request)).await;
            ensure(
                !signed.contains(&false),
                "an overlapping request was not signed in time",
            )?;
        }
        Ok(())
    }

    /// With a long log and high latency, both the failover and the old leader's catch-up must take
    /// a bounded number of round trips.
    async fn distant_leader_loses_power(&mut self) -> ScriptResult {
        Operator::new(&self.world).add_entries(2_000).await;
        self.set_latency(300).await;

        let network = &self.world.network;
        let usual = self.world.plan.conditions;
        network.set_conditions(LinkConditions {
            lost_per_mille: 20,
            ..usual
        });
        self.ensure_stable(10_000).await?;
        network.set_conditions(usual);
        sleep(ms(2_000)).await;

        self.leader.crash(Crash::PowerCut);
        let [_, follower] = &self.followers.clone();
        ensure(
            self.sign_next_level(follower.machine, 600 + 8 * 300).await,
            "the failover took longer than 0.6 s plus eight round trips",
        )?;
        let new_term = term(follower);

        sleep(ms(3_000)).await;
        let missed = applied_index(follower);
        self.leader.start();
        sleep(ms(9 * 300)).await;
        ensure(
            applied_index(&self.leader) >= missed,
            "the restarted node took more than nine round trips to catch up",
        )?;

        sleep(ms(5_300)).await;
        ensure(
            term(follower) == new_term,
            "the restarted node caused an election",
        )
    }

    /// A new leader with a long log must recover quickly if its first messages are lost.
    async fn first_entries_are_lost(&mut self) -> ScriptResult {
        Operator::new(&self.world).add_entries(3_000).await;
        self.set_latency(200).await;

        self.leader.crash(Crash::PowerCut);
        let began = Instant::now();
        while !self.followers.iter().any(|host| host.is_leader()) {
            ensure(
                began.elapsed() < ms(5_000),
                "no new leader was elected within 5 s",
            )?;
            sleep(ms(1)).await;
        }

        let [first, second] = self.follower_machines();
        let failure = PartialFailure::Links(vec![(first, second), (second, first)], Filter::Raft);
        sleep(ms(130)).await;
        let fault = failure.start(&self.world);
        let cut_at = Instant::now();
        sleep(ms(2_300)).await;

        let mut running = self.followers.iter().filter_map(|host| host.running());
        ensure(
            running.all(|node| node.cluster.view().borrow().quorum_ack_at < Some(cut_at)),
            "the leader counted an acknowledgment from an unreachable follower",
        )?;

        failure.end(&self.world);
        self.world.history.record_fault_end(fault);
        ensure(
            self.sign_next_level(first, 2_000).await,
            "the new leader did not sign within 2 s after its link recovered",
        )
    }

    /// Leadership must move to a distant follower that receives all requests, without flapping.
    async fn leadership_follows_the_baker(&mut self) -> ScriptResult {
        self.set_latency(100).await;
        let [first, second] = self.follower_machines();

        // Requests that alternate between nodes are no reason to move.
        for machine in [first, second, first] {
            ensure(
                self.sign_next_level(machine, 500).await,
                "a request to a distant follower was not signed in time",
            )?;
            self.ensure_stable(5_800).await?;
        }

        for _ in 0..2 {
            ensure(
                self.sign_next_level(first, 500).await,
                "a request to a distant follower was not signed in time",
            )?;
            sleep(ms(5_800)).await;
        }
        ensure(
            self.world.leader() == Some(first),
            "leadership did not move to the node that receives the requests",
        )?;

        // The disk of that node now stalls repeatedly. Each of the other two nodes may hand
        // leadership back to it once, and must then back off.
        for stall in 0..3 {
            let failure = PartialFailure::Disk(first);
            let fault = failure.start(&self.world);
            self.sign_next_level(first, 500).await;
            sleep(LASTING_STALL).await;
            failure.end(&self.world);
            self.world.history.record_fault_end(fault);

            for _ in 0..3 {
                self.sign_next_level(first, 500).await;
                sleep(ms(5_800)).await;
            }
            let is_back = self.world.leader() == Some(first);
            ensure(
                stall < 2 || !is_back,
                "leadership keeps returning to a node whose disk stalls",
            )?;
        }
        Ok(())
    }

    /// An automatic key moves into HSMs and back at every stage of a request, which the baker then
    /// retries. That may cost the message in flight, and the checker makes sure that it never
    /// produces a second signature.
    async fn keystore_changes(&mut self) -> ScriptResult {
        let world = Arc::clone(&self.world);
        let key = world
            .plan
            .keys
            .first()
            .and_then(|plan| pair(plan.curve, plan.set))
            .ok_or("the plan has no key")?;
        let machine = self.leader.machine;

        for delay_ms in [100, 16, 8, 4, 2, 0] {
            for into_hsm in [true, false] {
                let move_key = async {
                    sleep(ms(delay_ms)).await;
                    for host in world.hosts() {
                        host.signers.store(&key, into_hsm);
                    }
                };
                tokio::join!(self.sign_next_level(machine, 500), move_key);

                // The first retry comes before the nodes have reported their new keystores, and the
                // second one after.
                attest(&world, machine, self.level, ms(500)).await;
                sleep(ms(1_000)).await;
                attest(&world, machine, self.level, ms(500)).await;
                ensure(
                    self.sign_next_level(machine, 500).await,
                    "the next level was not signed after the key changed keystores",
                )?;
            }
        }
        Ok(())
    }

    /// An fsync that takes a second, as on an SD card, must cause neither a delay nor an election.
    async fn disks_stall(&mut self) -> ScriptResult {
        for machine in self.world.machines() {
            let failure = PartialFailure::Disk(machine);
            let fault = failure.start(&self.world);
            ensure(
                self.sign_next_level(self.leader.machine, 100).await,
                "a single stalled disk delayed a signature",
            )?;
            self.ensure_stable(950).await?;
            failure.end(&self.world);
            self.world.history.record_fault_end(fault);
            self.ensure_stable(1_500).await?;
        }
        Ok(())
    }
}
