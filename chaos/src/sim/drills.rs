//! Stories with a known end, about distance and half-dead nodes. Random faults show that nothing is signed twice. These
//! show that the cluster is as quick and as calm as the manual says. The seed chooses the story.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::dice::{Dice, RngStream};
use super::faults::disks::restore_with_memory;
use super::faults::half_dead::Harm;
use super::healing::attest;
use super::host::{Crash, Host};
use super::keys::pair;
use super::network::{Filter, LinkConditions, Machine};
use super::operator::Operator;
use super::spare::try_promise;
use super::world::World;

/// The number of stories.
pub const COUNT: u64 = 14;

/// The story in which an automatic key changes its keystore.
pub const KEYSTORE_CHANGES: u64 = 13;

/// Why a story has another end.
pub(super) type Ended = Result<(), String>;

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

pub(super) fn expect(holds: bool, otherwise: &str) -> Ended {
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
            .filter_map(|one| world.host(one));
        Some(Self {
            world: Arc::clone(world),
            leader: world.host(leader)?,
            followers: followers.collect::<Vec<_>>().try_into().ok()?,
            level: world.plan.keys.first()?.start_level,
        })
    }

    async fn run(mut self) -> Ended {
        let [one, other] = self.followers.each_ref().map(|host| host.machine);
        let to_one = vec![(self.leader.machine, one), (other, one)];
        let harm = match self.world.plan.seed % COUNT {
            1 => return self.follower_is_cut_off().await,
            2 => return self.leader_hangs().await,
            3 => return self.follower_is_restored().await,
            4 => return self.voter_restarts().await,
            5 => return self.requests_overlap().await,
            6 => Harm::Disk(one),
            7 => Harm::Links(vec![(other, one)], Filter::Requests),
            8 => Harm::Links(to_one, Filter::Raft),
            9 => Harm::Links(vec![(one, other), (other, one)], Filter::Above(400)),
            10 => return self.far_leader_loses_power().await,
            11 => return self.baker_asks_far_followers().await,
            12 => return self.first_entries_are_lost().await,
            KEYSTORE_CHANGES => return self.keystore_changes().await,
            _ => return self.disks_stall().await,
        };
        let stopped = (self.leader.machine, Crash::Kill);
        try_promise(
            &self.world,
            &self.world.machines(),
            Some(harm),
            stopped,
            self.level,
        )
        .await;
        Ok(())
    }

    /// Requests the next level once, and returns whether it is signed in time.
    async fn signs(&mut self, machine: Machine, within_ms: u64) -> bool {
        self.level = self.level.saturating_add(1);
        attest(&self.world, machine, self.level, ms(within_ms)).await
    }

    async fn move_apart(&self, round_trip_ms: u64) {
        for machine in self.world.machines() {
            self.world.network.set_distance(machine, round_trip_ms);
        }
        sleep(ms(3_000)).await;
    }

    /// Waits, and checks that there is no election and no alarm.
    async fn stays_calm(&self, time_ms: u64) -> Ended {
        let (began, first) = (Instant::now(), term(&self.leader));
        while began.elapsed() < ms(time_ms) {
            sleep(ms(50)).await;
            expect(
                term(&self.leader) == first && self.leader.is_leader(),
                "a healthy leader was replaced",
            )?;
            let mut hosts = self.world.hosts().into_iter();
            expect(
                hosts.all(|host| host.may_fail() == Some(1)),
                "a healthy cluster says that no node may fail",
            )?;
        }
        Ok(())
    }

    /// First one follower misses the leader for a moment, then the other.
    async fn follower_is_cut_off(&self) -> Ended {
        let network = &self.world.network;
        for follower in &self.followers {
            network.set_filter(self.leader.machine, follower.machine, Some(Filter::Raft));
            self.stays_calm(1_000).await?;
            network.heal();
            self.stays_calm(1_500).await?;
        }
        Ok(())
    }

    async fn leader_hangs(&mut self) -> Ended {
        let (leader, began) = (self.leader.machine, Instant::now());
        Harm::Disk(leader).start(&self.world);
        expect(
            self.signs(leader, 100).await,
            "the followers need the disk of the leader",
        )?;
        while !self.followers.iter().any(|host| host.is_leader()) {
            expect(
                began.elapsed() < ms(1_500),
                "a leader whose disk hangs stays",
            )?;
            sleep(ms(1)).await;
        }
        expect(
            self.signs(leader, 200).await,
            "a request does not follow the new leader",
        )
    }

    async fn follower_is_restored(&self) -> Ended {
        let ([restored, _], first) = (&self.followers, term(&self.leader));
        let mut dice = Dice::new(self.world.plan.seed, RngStream::Nemesis, 0);
        restore_with_memory(&self.world, restored, &mut dice).await;
        expect(
            term(&self.leader) == first,
            "a restored follower has ended the leader",
        )?;
        expect(
            restored.process().is_none(),
            "a restored follower still runs",
        )
    }

    /// The third node could be far away, and know that the restarted one was restored.
    async fn voter_restarts(&self) -> Ended {
        let ([restarted, _], first) = (&self.followers, term(&self.leader));
        restarted.crash(Crash::Kill);
        self.leader.crash(Crash::PowerCut);
        sleep(ms(50)).await;
        restarted.start();
        sleep(ms(1_900)).await;
        expect(
            term(restarted) == first,
            "a node has voted before a far one could tell it anything",
        )
    }

    /// Each request takes one round trip, although those before it are still on their way. Closer together, their
    /// messages overtake each other.
    async fn requests_overlap(&mut self) -> Ended {
        self.move_apart(200).await;
        for (gap_ms, within_ms) in [(60_u64, 240), (2, 2_000)] {
            self.level = self.level.saturating_add(1);
            let request = async |number: u64| {
                sleep(ms(gap_ms.saturating_mul(number))).await;
                attest(&self.world, self.leader.machine, self.level, ms(within_ms)).await
            };
            let signed = join_all((0..12).map(request)).await;
            expect(
                !signed.contains(&false),
                "a request has waited for the one before it",
            )?;
        }
        Ok(())
    }

    async fn far_leader_loses_power(&mut self) -> Ended {
        Operator::new(&self.world).add_entries(2_000).await;
        self.move_apart(300).await;
        let (network, usual) = (&self.world.network, self.world.plan.conditions);
        network.set_conditions(LinkConditions { lost: 20, ..usual });
        self.stays_calm(10_000).await?;
        network.set_conditions(usual);
        sleep(ms(2_000)).await;
        self.leader.crash(Crash::PowerCut);
        let [_, asked] = &self.followers.clone();
        expect(
            self.signs(asked.machine, 600 + 8 * 300).await,
            "a failover takes more than 0.6 s and eight round trips",
        )?;
        let next = term(asked);
        sleep(ms(3_000)).await;
        let applied = |host: &Host| host.running()?.cluster.view().borrow().applied;
        let missed = applied(asked);
        self.leader.start();
        sleep(ms(9 * 300)).await;
        expect(
            applied(&self.leader) >= missed,
            "a node that returns takes more than nine round trips to catch up",
        )?;
        sleep(ms(5_300)).await;
        expect(
            term(asked) == next,
            "a node that returns causes an election",
        )
    }

    /// The next leader of a long log must send its first entries again.
    async fn first_entries_are_lost(&mut self) -> Ended {
        Operator::new(&self.world).add_entries(3_000).await;
        self.move_apart(200).await;
        self.leader.crash(Crash::PowerCut);
        let began = Instant::now();
        while !self.followers.iter().any(|host| host.is_leader()) {
            expect(began.elapsed() < ms(5_000), "there is no next leader")?;
            sleep(ms(1)).await;
        }
        let [one, other] = self.followers.each_ref().map(|host| host.machine);
        let harm = Harm::Links(vec![(one, other), (other, one)], Filter::Raft);
        sleep(ms(130)).await;
        let (fault, cut_at) = (harm.start(&self.world), Instant::now());
        sleep(ms(2_300)).await;
        // The link ends the search of the log meanwhile, with a conflict that the follower has not sent.
        let mut running = self.followers.iter().filter_map(|host| host.running());
        expect(
            running.all(|it| it.cluster.view().borrow().quorum_ack_at < Some(cut_at)),
            "a leader is confirmed by a follower that it cannot reach",
        )?;
        harm.end(&self.world);
        self.world.history.fault_ended(fault);
        expect(
            self.signs(one, 2_000).await,
            "one lost message delays a new leader for long",
        )
    }

    async fn baker_asks_far_followers(&mut self) -> Ended {
        self.move_apart(100).await;
        let [one, other] = self.followers.each_ref().map(|host| host.machine);
        for machine in [one, other, one] {
            expect(
                self.signs(machine, 500).await,
                "a far follower gets no signature",
            )?;
            self.stays_calm(5_800).await?;
        }
        for _ in 0..2 {
            expect(
                self.signs(one, 500).await,
                "a far follower gets no signature",
            )?;
            sleep(ms(5_800)).await;
        }
        expect(
            self.world.leader() == Some(one),
            "the leader has not moved to the baker",
        )?;
        // Each of the other two may try that node once, although its disk stalls again and again.
        for stall in 0..3 {
            let harm = Harm::Disk(one);
            let fault = harm.start(&self.world);
            self.signs(one, 500).await;
            sleep(ms(1_400)).await;
            harm.end(&self.world);
            self.world.history.fault_ended(fault);
            for _ in 0..3 {
                self.signs(one, 500).await;
                sleep(ms(5_800)).await;
            }
            let is_back = self.world.leader() == Some(one);
            expect(stall < 2 || !is_back, "the leader moves back and forth")?;
        }
        Ok(())
    }

    /// An automatic key moves into HSMs and back at every stage of a request, which the baker then retries. That may
    /// cost the message in flight, and the checker makes sure that it never produces a second signature.
    async fn keystore_changes(&mut self) -> Ended {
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
                        host.hsm.store(&key, into_hsm);
                    }
                };
                tokio::join!(self.signs(machine, 500), move_key);

                // The first retry comes before the nodes have reported their new keystores, and the second one after.
                attest(&world, machine, self.level, ms(500)).await;
                sleep(ms(1_000)).await;
                attest(&world, machine, self.level, ms(500)).await;
                expect(
                    self.signs(machine, 500).await,
                    "a key doesn't sign the next level after it has moved",
                )?;
            }
        }
        Ok(())
    }

    /// An SD card takes a second now and then.
    async fn disks_stall(&mut self) -> Ended {
        for machine in self.world.machines() {
            let harm = Harm::Disk(machine);
            let fault = harm.start(&self.world);
            expect(
                self.signs(self.leader.machine, 100).await,
                "one slow disk delays a signature",
            )?;
            self.stays_calm(950).await?;
            harm.end(&self.world);
            self.world.history.fault_ended(fault);
            self.stays_calm(1_500).await?;
        }
        Ok(())
    }
}
