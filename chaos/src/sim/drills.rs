//! Stories with a known end, about distance and half-dead nodes. Random faults show that nothing is signed twice. These
//! show that the cluster is as quick and as calm as the manual says. The seed chooses the story.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::dice::{Dice, RngStream};
use super::fault_tolerance::try_promise;
use super::faults::disks::restore_with_memory;
use super::faults::partial_failure::PartialFailure;
use super::healing::attest;
use super::host::{Crash, Host};
use super::keys::pair;
use super::network::{Filter, LinkConditions, Machine};
use super::operator::Operator;
use super::world::World;

/// The number of stories.
pub const COUNT: u64 = 14;

/// The story in which an automatic key changes its keystore.
pub const KEYSTORE_CHANGES: u64 = 13;

/// Why a story has another end.
pub(super) type ScriptResult = Result<(), String>;

/// A healthy cluster, and what it has signed.
struct Drill {
    world: Arc<World>,
    leader: Arc<Host>,
    followers: [Arc<Host>; 2],
    level: u32,
}

/// Tells the story of the seed.
pub(super) async fn run(world: &Arc<World>) {
    sleep(ms(1_000)).await;
    let ended = match Drill::new(world) {
        Some(drill) => drill.run().await,
        None => Err("there is no leader".to_owned()),
    };
    if let Err(text) = ended {
        world.add_unexplained(text);
    }
}

pub(super) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub(super) fn ensure(holds: bool, otherwise: &str) -> ScriptResult {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

fn term(host: &Host) -> Option<u64> {
    Some(host.running()?.cluster.view().borrow().term)
}

impl Drill {
    fn new(world: &Arc<World>) -> Option<Self> {
        let leader = world.leader()?;
        let followers = world
            .others(leader)
            .into_iter()
            .filter_map(|first| world.host(first));
        Some(Self {
            world: Arc::clone(world),
            leader: world.host(leader)?,
            followers: followers.collect::<Vec<_>>().try_into().ok()?,
            level: world.plan.keys.first()?.start_level,
        })
    }

    async fn run(mut self) -> ScriptResult {
        let [first, second] = self.followers.each_ref().map(|host| host.machine);
        let to_one = vec![(self.leader.machine, first), (second, first)];
        let failure = match self.world.plan.seed % COUNT {
            1 => return self.follower_is_cut_off().await,
            2 => return self.leader_hangs().await,
            3 => return self.follower_is_restored().await,
            4 => return self.voter_restarts().await,
            5 => return self.requests_overlap().await,
            6 => PartialFailure::Disk(first),
            7 => PartialFailure::Links(vec![(second, first)], Filter::Requests),
            8 => PartialFailure::Links(to_one, Filter::Raft),
            9 => PartialFailure::Links(
                vec![(first, second), (second, first)],
                Filter::LargerThan(400),
            ),
            10 => return self.distant_leader_loses_power().await,
            11 => return self.leadership_follows_the_baker().await,
            12 => return self.first_entries_are_lost().await,
            KEYSTORE_CHANGES => return self.keystore_changes().await,
            _ => return self.disks_stall().await,
        };
        let stopped = (self.leader.machine, Crash::Kill);
        try_promise(
            &self.world,
            &self.world.machines(),
            Some(failure),
            stopped,
            self.level,
        )
        .await;
        Ok(())
    }

    /// Requests the next level once, and returns whether it is signed in time.
    async fn sign_next_level(&mut self, machine: Machine, within_ms: u64) -> bool {
        self.level = self.level.saturating_add(1);
        attest(&self.world, machine, self.level, ms(within_ms)).await
    }

    async fn set_latency(&self, round_trip_ms: u64) {
        for machine in self.world.machines() {
            self.world.network.set_distance(machine, round_trip_ms);
        }
        sleep(ms(3_000)).await;
    }

    /// Waits, and checks that there is no election and no alarm.
    async fn ensure_stable(&self, time_ms: u64) -> ScriptResult {
        let (began, first) = (Instant::now(), term(&self.leader));
        while began.elapsed() < ms(time_ms) {
            sleep(ms(50)).await;
            ensure(
                term(&self.leader) == first && self.leader.is_leader(),
                "a healthy leader was replaced",
            )?;
            let mut hosts = self.world.hosts().into_iter();
            ensure(
                hosts.all(|host| host.fault_tolerance() == Some(1)),
                "a healthy cluster says that no node may fail",
            )?;
        }
        Ok(())
    }

    /// First one follower misses the leader for a moment, then the other.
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

    async fn leader_hangs(&mut self) -> ScriptResult {
        let (leader, began) = (self.leader.machine, Instant::now());
        PartialFailure::Disk(leader).start(&self.world);
        ensure(
            self.sign_next_level(leader, 100).await,
            "the followers need the disk of the leader",
        )?;
        while !self.followers.iter().any(|host| host.is_leader()) {
            ensure(
                began.elapsed() < ms(1_500),
                "a leader whose disk hangs stays",
            )?;
            sleep(ms(1)).await;
        }
        ensure(
            self.sign_next_level(leader, 200).await,
            "a request does not follow the new leader",
        )
    }

    async fn follower_is_restored(&self) -> ScriptResult {
        let ([restored, _], first) = (&self.followers, term(&self.leader));
        let mut dice = Dice::new(self.world.plan.seed, RngStream::Nemesis, 0);
        restore_with_memory(&self.world, restored, &mut dice).await;
        ensure(
            term(&self.leader) == first,
            "a restored follower has ended the leader",
        )?;
        ensure(
            restored.process().is_none(),
            "a restored follower still runs",
        )
    }

    /// The third node could be far away, and know that the restarted one was restored.
    async fn voter_restarts(&self) -> ScriptResult {
        let ([restarted, _], first) = (&self.followers, term(&self.leader));
        restarted.crash(Crash::Kill);
        self.leader.crash(Crash::PowerCut);
        sleep(ms(50)).await;
        restarted.start();
        sleep(ms(1_900)).await;
        ensure(
            term(restarted) == first,
            "a node has voted before a far one could tell it anything",
        )
    }

    /// Each request takes one round trip, although those before it are still on their way. Closer together, their
    /// messages overtake each other.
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
                "a request has waited for the one before it",
            )?;
        }
        Ok(())
    }

    async fn distant_leader_loses_power(&mut self) -> ScriptResult {
        Operator::new(&self.world).add_entries(2_000).await;
        self.set_latency(300).await;
        let (network, usual) = (&self.world.network, self.world.plan.conditions);
        network.set_conditions(LinkConditions {
            lost_per_mille: 20,
            ..usual
        });
        self.ensure_stable(10_000).await?;
        network.set_conditions(usual);
        sleep(ms(2_000)).await;
        self.leader.crash(Crash::PowerCut);
        let [_, asked] = &self.followers.clone();
        ensure(
            self.sign_next_level(asked.machine, 600 + 8 * 300).await,
            "a failover takes more than 0.6 s and eight round trips",
        )?;
        let next = term(asked);
        sleep(ms(3_000)).await;
        let applied = |host: &Host| host.running()?.cluster.view().borrow().applied;
        let missed = applied(asked);
        self.leader.start();
        sleep(ms(9 * 300)).await;
        ensure(
            applied(&self.leader) >= missed,
            "a node that returns takes more than nine round trips to catch up",
        )?;
        sleep(ms(5_300)).await;
        ensure(
            term(asked) == next,
            "a node that returns causes an election",
        )
    }

    /// The next leader of a long log must send its first entries again.
    async fn first_entries_are_lost(&mut self) -> ScriptResult {
        Operator::new(&self.world).add_entries(3_000).await;
        self.set_latency(200).await;
        self.leader.crash(Crash::PowerCut);
        let began = Instant::now();
        while !self.followers.iter().any(|host| host.is_leader()) {
            ensure(began.elapsed() < ms(5_000), "there is no next leader")?;
            sleep(ms(1)).await;
        }
        let [first, second] = self.followers.each_ref().map(|host| host.machine);
        let failure = PartialFailure::Links(vec![(first, second), (second, first)], Filter::Raft);
        sleep(ms(130)).await;
        let (fault, cut_at) = (failure.start(&self.world), Instant::now());
        sleep(ms(2_300)).await;
        // The link ends the search of the log meanwhile, with a conflict that the follower has not sent.
        let mut running = self.followers.iter().filter_map(|host| host.running());
        ensure(
            running.all(|it| it.cluster.view().borrow().quorum_ack_at < Some(cut_at)),
            "a leader is confirmed by a follower that it cannot reach",
        )?;
        failure.end(&self.world);
        self.world.history.fault_ended(fault);
        ensure(
            self.sign_next_level(first, 2_000).await,
            "one lost message delays a new leader for long",
        )
    }

    async fn leadership_follows_the_baker(&mut self) -> ScriptResult {
        self.set_latency(100).await;
        let [first, second] = self.followers.each_ref().map(|host| host.machine);
        for machine in [first, second, first] {
            ensure(
                self.sign_next_level(machine, 500).await,
                "a far follower gets no signature",
            )?;
            self.ensure_stable(5_800).await?;
        }
        for _ in 0..2 {
            ensure(
                self.sign_next_level(first, 500).await,
                "a far follower gets no signature",
            )?;
            sleep(ms(5_800)).await;
        }
        ensure(
            self.world.leader() == Some(first),
            "the leader has not moved to the baker",
        )?;
        // Each of the other two may try that node once, although its disk stalls again and again.
        for stall in 0..3 {
            let failure = PartialFailure::Disk(first);
            let fault = failure.start(&self.world);
            self.sign_next_level(first, 500).await;
            sleep(ms(1_400)).await;
            failure.end(&self.world);
            self.world.history.fault_ended(fault);
            for _ in 0..3 {
                self.sign_next_level(first, 500).await;
                sleep(ms(5_800)).await;
            }
            let is_back = self.world.leader() == Some(first);
            ensure(stall < 2 || !is_back, "the leader moves back and forth")?;
        }
        Ok(())
    }

    /// An automatic key moves into HSMs and back at every stage of a request, which the baker then retries. That may
    /// cost the message in flight, and the checker makes sure that it never produces a second signature.
    async fn keystore_changes(&mut self) -> ScriptResult {
        let world = Arc::clone(&self.world);
        let key = world
            .plan
            .keys
            .first()
            .and_then(|plan| pair(plan.curve, plan.set))
            .ok_or("there is no key")?;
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

                // The first retry comes before the nodes have reported their new keystores, and the second one after.
                attest(&world, machine, self.level, ms(500)).await;
                sleep(ms(1_000)).await;
                attest(&world, machine, self.level, ms(500)).await;
                ensure(
                    self.sign_next_level(machine, 500).await,
                    "a key doesn't sign the next level after it has moved",
                )?;
            }
        }
        Ok(())
    }

    /// An SD card takes a second now and then.
    async fn disks_stall(&mut self) -> ScriptResult {
        for machine in self.world.machines() {
            let failure = PartialFailure::Disk(machine);
            let fault = failure.start(&self.world);
            ensure(
                self.sign_next_level(self.leader.machine, 100).await,
                "one slow disk delays a signature",
            )?;
            self.ensure_stable(950).await?;
            failure.end(&self.world);
            self.world.history.fault_ended(fault);
            self.ensure_stable(1_500).await?;
        }
        Ok(())
    }
}
