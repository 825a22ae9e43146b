//! The machines of a story with several clusters, and what an operator and a baker do with them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use cli::recovery::{FirstLevels, OldCluster};
use futures_util::future::join_all;
use node::admin::WatermarkExport;
use node::cluster::Cluster;
use raft_store::identity::ClusterState;
use raft_store::memory::DiskImage;
use rules::command::{ApplyOutcome, OperatorCommand, Refusal};
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use crate::sim::dice::Dice;
use crate::sim::drills::{ScriptResult, ensure, ms};
use crate::sim::host::{Crash, Host, Membership};
use crate::sim::operator::{Operator, enrollment};
use crate::sim::plan::{KeyPlan, MAINNET, level_round};
use crate::sim::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use crate::sim::world::World;

/// How long anything may take that must happen.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// Some machines.
pub(super) type Hosts = [Arc<Host>];

pub(super) struct Site {
    pub(super) world: Arc<World>,
    pub(super) dice: Dice,
    pub(super) plan: KeyPlan,
    pub(super) key: PublicKeyHash,
    /// The level of the chain.
    pub(super) level: u32,
}

/// Returns the node on a machine, if it runs.
pub(super) fn node(host: &Host) -> Option<Cluster> {
    Some(host.running()?.cluster)
}

/// Waits until something is true.
pub(super) async fn wait_until(what: &str, holds: impl Fn() -> bool) -> ScriptResult {
    let began = Instant::now();
    while !holds() {
        ensure(
            began.elapsed() < WAIT_LIMIT,
            &format!("waited in vain until {what}"),
        )?;
        sleep(ms(20)).await;
    }
    Ok(())
}

/// Waits until none of these nodes runs.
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

/// Starts a machine. The history has only its signatures, because its log is one of several.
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

/// Makes a backup on the first of these nodes.
pub(super) fn back_up(hosts: &Hosts) -> Result<WatermarkExport, String> {
    let node = hosts.iter().find_map(|host| node(host));
    let backup = node.and_then(|node| WatermarkExport::of_cluster(&node, false));
    backup.ok_or_else(|| "no node runs".to_owned())
}

/// Commits a command through the first of these nodes. It may be sent twice.
pub(super) async fn commit(hosts: &Hosts, command: OperatorCommand) -> ScriptResult {
    let running = hosts
        .iter()
        .find_map(|host| host.running())
        .ok_or("no node runs")?;
    for _attempt in 0..5 {
        let (cluster, command) = (running.cluster.clone(), command.clone());
        let deadline = Instant::now().checked_add(ms(5_000)).ok_or("no time")?;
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
    fn install(&self, count: usize, state: &ClusterState) -> Result<Vec<Arc<Host>>, String> {
        let hosts = (0..count).map(|_| self.world.install(state.clone()));
        let hosts: Vec<_> = hosts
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
        let (hosts, first_level) = (
            self.empty_cluster(size).await?,
            self.level.saturating_add(1),
        );
        let plan = KeyPlan {
            first_level,
            ..self.plan.clone()
        };
        let enrollment = enrollment(&plan, 0, None).ok_or("no key")?;
        commit(&hosts, OperatorCommand::Enroll(Box::new(enrollment))).await?;
        sleep(ms(2_000)).await;
        Ok(hosts)
    }

    /// Does what `quorate cluster recover` does, on a new cluster.
    pub(super) async fn recover(
        &self,
        backup: WatermarkExport,
        size: usize,
        margin: u32,
    ) -> Result<Vec<Arc<Host>>, String> {
        let hosts = self.empty_cluster(size).await?;
        let old = OldCluster::new(vec![backup]).map_err(|error| error.what)?;
        let heads = BTreeMap::from([(MAINNET, Level::new(self.level).ok_or("no level")?)]);
        let first = FirstLevels {
            heads,
            given: Vec::new(),
            margin,
        };
        let enrollments = old.enrollments(first).map_err(|error| error.what)?;
        for (id, add) in old.lost {
            let (add, signed) = (Box::new(add), Vec::new());
            commit(&hosts, OperatorCommand::LostCluster { id, add, signed }).await?;
        }
        for enrollment in enrollments {
            commit(&hosts, OperatorCommand::Enroll(Box::new(enrollment))).await?;
        }
        sleep(ms(3_000)).await;
        Ok(hosts)
    }

    /// Begins to add nodes to the cluster of `hosts`, and to remove others.
    pub(super) async fn start_member_change(
        &self,
        hosts: &Hosts,
        count: usize,
        leave: &[u64],
    ) -> Result<Vec<Arc<Host>>, String> {
        let members = |hosts: &Hosts| hosts.iter().map(|host| host.member().member()).collect();
        let new = self.install(count, &ClusterState::Joining(members(hosts)))?;
        let (join, leave) = (members(&new), leave.iter().copied().collect());
        commit(hosts, OperatorCommand::ChangeNodes { join, leave }).await?;
        Ok(new)
    }

    /// The same, and waits until one of three nodes may fail.
    pub(super) async fn change_members(
        &self,
        hosts: &Hosts,
        count: usize,
        leave: &[u64],
    ) -> Result<Vec<Arc<Host>>, String> {
        let new = self.start_member_change(hosts, count, leave).await?;
        let is_done = |host: &Arc<Host>| {
            let members = node(host).map(|node| node.view().borrow().members.len());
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
        send(&self.world, host.machine, &request, timing)
            .await
            .status
            == 200
    }

    /// Lets some levels pass. At each, every side gets its own message, after one for the level before, as from a baker
    /// that has restarted. Returns how many of these levels each side has signed.
    pub(super) async fn bake<const N: usize>(
        &mut self,
        sides: [&Hosts; N],
        levels: u32,
    ) -> [u32; N] {
        let mut counts = [0_u32; N];
        for _ in 0..levels {
            let (before, pause) = (self.level, sleep(self.world.plan.block_time.min(ms(1_000))));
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

    /// Checks that the first side signs the next three levels, and the second none.
    pub(super) async fn ensure_sole_signer(
        &mut self,
        winner: &Hosts,
        loser: &Hosts,
    ) -> ScriptResult {
        let counts = self.bake([winner, loser], 3).await;
        ensure(
            counts == [3, 0],
            &format!("of three levels, the two sides have signed {counts:?}"),
        )
    }

    /// Returns whether the key is enabled on each of these nodes that runs.
    pub(super) fn is_enabled(&self, hosts: &Hosts) -> bool {
        hosts.iter().filter_map(|host| node(host)).all(|node| {
            let key = node
                .replica()
                .and_then(|it| it.state().keys.get(&self.key).cloned());
            key.is_none_or(|key| key.enabled)
        })
    }
}
