//! The operator and baker actions from which the competing-cluster scripts are built.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use cli::recovery::{FirstLevels, OldCluster};
use futures_util::future::join_all;
use node::admin::WatermarkExport;
use raft_store::identity::ClusterState;
use raft_store::memory::DiskImage;
use rules::NodeId;
use rules::command::{ApplyOutcome, OperatorCommand, Refusal};
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use super::outsider;
use crate::sim::host::{Crash, Host, Membership};
use crate::sim::key_plan::KeyPlan;
use crate::sim::operator::{Operator, enrollment};
use crate::sim::plan::{MAINNET, level_round};
use crate::sim::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use crate::sim::rng::{RngStream, SimRng};
use crate::sim::script::{ScriptResult, ensure};
use crate::sim::time::ms;
use crate::sim::world::World;

/// How long a script waits for something that must happen.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

pub(super) type Hosts = [Arc<Host>];

/// One key, its baker, and the machines on which clusters for it are created.
pub(super) struct Site {
    pub(super) world: Arc<World>,
    pub(super) rng: SimRng,
    pub(super) plan: KeyPlan,
    pub(super) key: PublicKeyHash,
    /// The current level of the chain.
    pub(super) level: u32,
}

pub(super) async fn wait_until(description: &str, condition: impl Fn() -> bool) -> ScriptResult {
    let began = Instant::now();
    while !condition() {
        ensure(
            began.elapsed() < WAIT_LIMIT,
            &format!("timed out waiting until {description}"),
        )?;
        sleep(ms(20)).await;
    }
    Ok(())
}

pub(super) async fn wait_until_stopped(hosts: &Hosts) -> ScriptResult {
    wait_until("the old nodes stop", || {
        hosts.iter().all(|host| host.process().is_none())
    })
    .await
}

pub(super) fn cut_power(hosts: &Hosts) {
    for host in hosts {
        host.crash(Crash::PowerCut);
    }
}

/// Starts a machine without recording its audit events, since the checker can follow only one log.
pub(super) fn start(host: &Arc<Host>) {
    host.set_membership(Membership::Lost);
    host.start();
}

/// Starts a machine with an older disk.
pub(super) async fn restore(host: &Arc<Host>, image: DiskImage) {
    host.crash(Crash::PowerCut);
    sleep(ms(3_000)).await;
    host.disk.set_image(image);
    start(host);
}

/// Exports the watermarks from the first of these nodes that is running.
pub(super) fn back_up(hosts: &Hosts) -> Result<WatermarkExport, String> {
    hosts
        .iter()
        .find_map(|host| host.cluster())
        .and_then(|node| WatermarkExport::from_cluster(&node, false))
        .ok_or_else(|| "no node is running".to_owned())
}

/// Commits a command through the first running node. A retry can duplicate the command, so a
/// refusal for an outdated generation counts as success.
pub(super) async fn commit(hosts: &Hosts, command: OperatorCommand) -> ScriptResult {
    let running = hosts
        .iter()
        .find_map(|host| host.running())
        .ok_or("no node is running")?;

    for _attempt in 0..5 {
        let cluster = running.cluster.clone();
        let command = command.clone();
        let deadline = Instant::now()
            .checked_add(ms(5_000))
            .ok_or("the deadline overflowed")?;
        let proposal = async move { cluster.propose(command, deadline).await };
        match running.process.tasks().spawn(proposal).await {
            Ok(Ok(committed)) => {
                if let ApplyOutcome::Refused(refusal) = committed.outcome
                    && !matches!(refusal, Refusal::Generation { .. })
                {
                    return Err(refusal.to_string());
                }
                return Ok(());
            }
            Ok(Err(_)) | Err(_) => sleep(ms(100)).await,
        }
    }
    Err("a command was not committed".to_owned())
}

impl Site {
    pub(super) fn new(world: &Arc<World>, is_threshold: bool) -> Option<Self> {
        let plan = world
            .plan
            .keys
            .iter()
            .find(|key| key.is_threshold == is_threshold)?;
        Some(Self {
            world: Arc::clone(world),
            rng: SimRng::new(world.plan.seed, RngStream::Operator, 4),
            key: plan.hash()?,
            level: plan.start_level,
            plan: plan.clone(),
        })
    }

    pub(super) async fn pause(&mut self) {
        sleep(self.rng.millis(0, 2_000)).await;
    }

    /// Cuts all links between two groups of machines.
    pub(super) fn partition(&self, left: &Hosts, right: &Hosts) {
        for host in left {
            for peer in right {
                self.world.network.cut(host.machine, peer.machine);
                self.world.network.cut(peer.machine, host.machine);
            }
        }
    }

    fn install(&self, count: usize, state: &ClusterState) -> Result<Vec<Arc<Host>>, String> {
        let hosts: Vec<_> = (0..count)
            .map(|_| self.world.install(state.clone()))
            .collect::<Result<_, _>>()
            .map_err(|error| error.to_string())?;
        hosts.iter().for_each(start);
        Ok(hosts)
    }

    /// Creates a cluster without keys.
    pub(super) async fn empty_cluster(&self, size: usize) -> Result<Vec<Arc<Host>>, String> {
        let hosts = self.install(size, &ClusterState::None)?;
        Operator::new(&self.world).bootstrap(&hosts).await?;
        wait_until("there is a leader", || {
            hosts.iter().any(|host| host.is_leader())
        })
        .await?;
        Ok(hosts)
    }

    /// Creates a cluster that may sign from the next level on.
    pub(super) async fn cluster(&self, size: usize) -> Result<Vec<Arc<Host>>, String> {
        let hosts = self.empty_cluster(size).await?;
        let plan = KeyPlan {
            first_level: self.level.saturating_add(1),
            ..self.plan.clone()
        };
        let enrollment = enrollment(&plan, 0, None).ok_or("the plan has no key")?;
        commit(&hosts, OperatorCommand::Enroll(Box::new(enrollment))).await?;
        sleep(ms(2_000)).await;
        Ok(hosts)
    }

    /// Creates a cluster that has already signed a few levels.
    pub(super) async fn signing_cluster(&mut self, size: usize) -> Result<Vec<Arc<Host>>, String> {
        let hosts = self.cluster(size).await?;
        self.ensure_sole_signer(&hosts, &[]).await?;
        sleep(ms(2_000)).await;
        Ok(hosts)
    }

    /// Creates a cluster that signs past its last backup and loses power, and then recovers its
    /// key. Returns the old cluster and the new one.
    pub(super) async fn recovered_cluster(&mut self) -> Result<[Vec<Arc<Host>>; 2], String> {
        let old = self.signing_cluster(3).await?;
        let backup = back_up(&old)?;
        self.ensure_sole_signer(&old, &[]).await?;
        cut_power(&old);
        Ok([old, self.recover(backup, 3, 5).await?])
    }

    /// Does what `quorate cluster recover` does, on a new cluster.
    pub(super) async fn recover(
        &self,
        backup: WatermarkExport,
        size: usize,
        margin: u32,
    ) -> Result<Vec<Arc<Host>>, String> {
        let hosts = self.empty_cluster(size).await?;
        let old = OldCluster::new(vec![backup]).map_err(|error| error.message)?;
        let heads = BTreeMap::from([(
            MAINNET,
            Level::new(self.level).ok_or("the level is out of range")?,
        )]);
        let first = FirstLevels {
            heads,
            given: Vec::new(),
            margin,
        };
        let enrollments = old.enrollments(first).map_err(|error| error.message)?;

        for (id, nodes) in old.lost {
            let command = OperatorCommand::LostCluster {
                id,
                add: Box::new(nodes),
                signed: Vec::new(),
            };
            commit(&hosts, command).await?;
        }
        for enrollment in enrollments {
            commit(&hosts, OperatorCommand::Enroll(Box::new(enrollment))).await?;
        }
        sleep(ms(3_000)).await;
        Ok(hosts)
    }

    /// Starts adding `count` nodes and removing those in `leave`. Returns the new nodes.
    pub(super) async fn start_member_change(
        &self,
        hosts: &Hosts,
        count: usize,
        leave: &[u64],
    ) -> Result<Vec<Arc<Host>>, String> {
        let members = |hosts: &Hosts| hosts.iter().map(|host| host.member().member()).collect();
        let new = self.install(count, &ClusterState::Joining(members(hosts)))?;
        let command = OperatorCommand::ChangeNodes {
            join: members(&new),
            leave: leave.iter().copied().map(NodeId).collect(),
        };
        commit(hosts, command).await?;
        Ok(new)
    }

    /// Like [`Self::start_member_change`], but waits until there are three healthy members.
    pub(super) async fn change_members(
        &self,
        hosts: &Hosts,
        count: usize,
        leave: &[u64],
    ) -> Result<Vec<Arc<Host>>, String> {
        let new = self.start_member_change(hosts, count, leave).await?;
        let is_done = |host: &Arc<Host>| {
            let members = host
                .cluster()
                .map(|node| node.view().borrow().members.len());
            members == Some(3) && host.fault_tolerance() == Some(1)
        };
        wait_until("the new nodes vote", || new.iter().all(is_done)).await?;
        Ok(new)
    }

    /// Asks one of these nodes for an attestation, and returns whether it is signed.
    pub(super) async fn attest(&self, hosts: &Hosts, level: u32, content: u64) -> bool {
        let running = hosts.iter().filter(|host| host.running().is_some());
        let turn = usize::try_from(level % 6).unwrap_or_default();
        let Some((host, at)) = running.cycle().nth(turn).zip(level_round(level, 0)) else {
            return false;
        };

        let request = SigningRequest {
            client: content,
            key: self.key,
            bytes: consensus(self.plan.curve, Kind::Attestation, MAINNET, at, content),
        };
        let timing = RequestTiming {
            one_way: ms(1),
            client_timeout: SERVER_TIMEOUT.saturating_mul(2),
        };
        let answer = send(&self.world, host.machine, &request, timing).await;
        answer.status == 200
    }

    /// Requests a different attestation from each side at every level, and returns how many levels
    /// each side signed. Like a restarted baker, it first requests a conflicting message for the
    /// previous level.
    pub(super) async fn bake<const N: usize>(
        &mut self,
        sides: [&Hosts; N],
        levels: u32,
    ) -> [u32; N] {
        let mut counts = [0_u32; N];
        for _ in 0..levels {
            let before = self.level;
            let pause = sleep(self.world.plan.block_time.min(ms(1_000)));
            self.level = before.saturating_add(1);

            let asked = sides.iter().map(async |side| {
                let content = side.first().map_or(0, |host| host.machine.0);
                self.attest(side, before, content.saturating_add(100)).await;
                self.attest(side, self.level, content).await
            });
            let (signed, ()) = tokio::join!(join_all(asked), pause);
            for (count, is_signed) in counts.iter_mut().zip(signed) {
                *count = count.saturating_add(is_signed.into());
            }
        }
        counts
    }

    /// Bakes while an outsider forges announcements, and returns the number of signed levels.
    pub(super) async fn bake_under_attack(
        &mut self,
        hosts: &Hosts,
        stolen: Option<&Host>,
        levels: u32,
    ) -> u32 {
        let world = Arc::clone(&self.world);
        let stolen = stolen.map(|host| host.key.fingerprint());

        let baking = async {
            sleep(ms(1_000)).await;
            self.bake([hosts], levels).await
        };
        tokio::select! {
            [signed] = baking => signed,
            () = outsider::send_forgeries(&world, hosts, stolen) => 0,
        }
    }

    /// Checks that `winner` signs all of the next three levels, and `loser` none of them.
    pub(super) async fn ensure_sole_signer(
        &mut self,
        winner: &Hosts,
        loser: &Hosts,
    ) -> ScriptResult {
        let counts = self.bake([winner, loser], 3).await;
        ensure(
            counts == [3, 0],
            &format!("expected the two clusters to sign [3, 0] levels, but got {counts:?}"),
        )
    }

    /// Returns `false` if any of these nodes is running and has the key disabled.
    pub(super) fn is_enabled(&self, hosts: &Hosts) -> bool {
        hosts
            .iter()
            .filter_map(|host| host.replica())
            .all(|replica| {
                replica
                    .state()
                    .keys
                    .get(&self.key)
                    .is_none_or(|key| key.enabled)
            })
    }
}
