//! Injects one fault of the soak test, and clears it again.

use std::path::Path;
use std::time::Duration;
use std::{fs, mem};

use lossyfs::FsyncDelay;
use node::run::audit::monotonic_us;
use raft_store::disk;
use rand::RngExt as _;
use rustix::process::Signal;
use tokio::time::sleep;

use super::plan::{Fault, FaultKind, LONG_LIVED};
use crate::baker::LEVEL_TIME;
use crate::real::context::ScenarioContext;
use crate::real::copies;
use crate::real::error::ScenarioError;
use crate::real::machine::NODES;
use crate::real::test_keys::{BAKER_PUBLIC_KEY, CHAIN, FIRST_LEVEL};
use crate::real::tz4_baker::Tz4Baker;
use crate::real::world::STEP_TIMEOUT;

/// Long enough to tell a cluster that loses one level from one that keeps losing them.
const FAULT_TIME: Duration = LEVEL_TIME.saturating_mul(5);
const DOWNTIME_MAX: Duration = LEVEL_TIME.saturating_mul(2);

/// Long enough to count as a stall, but not as a hung disk.
const STALL_TIME: Duration = Duration::from_millis(1_400);
/// The period isn't a divisor of the level time, so stalls hit different parts of a level.
const BETWEEN_STALLS: Duration = Duration::from_millis(3_500);
const STALLS: u32 = 6;

/// Low enough that a node releases its emergency reserve.
const LOW_SPACE_BYTES: u64 = 48 << 20;

/// The newest version that Octez defines, which a later baker may request for any key.
const NEWER_SIGNATURE_VERSION: u8 = 4;

pub(super) struct Injection<'a> {
    pub(super) context: &'a mut ScenarioContext,
    pub(super) baker: &'a Tz4Baker,
    pub(super) fault: Fault,
    pub(super) machine: u64,
}

impl Injection<'_> {
    /// Returns a description of what happened. An upgrade installs `program`.
    pub(super) async fn run(mut self, program: &Path) -> Result<String, ScenarioError> {
        let began_us = monotonic_us();
        let proof = match self.fault.kind {
            FaultKind::Upgrade => self.upgrade(program).await?,
            FaultKind::Restart => self.restart().await?,
            FaultKind::Kill => self.kill().await?,
            FaultKind::FailedLink => self.fail_link().await?,
            FaultKind::SlowLink | FaultKind::SlowFirstNode => self.slow_link().await?,
            FaultKind::SlowDisk => self.slow_disk().await?,
            FaultKind::Stalls => self.stall_disk().await?,
            FaultKind::LowSpace => self.fill_disks().await?,
            FaultKind::ReplayedApply => self.replay_apply().await?,
            FaultKind::NewerVersion => {
                self.baker.set_signature_version(NEWER_SIGNATURE_VERSION);
                format!("requests use version {NEWER_SIGNATURE_VERSION} from now on")
            }
            // Restoring the disks adds these to the history.
            FaultKind::PowerCut => return self.power_cut(&[self.machine]).await,
            FaultKind::JointPowerCut => return self.power_cut(&NODES).await,
            FaultKind::Replacement => return self.replace().await,
        };

        let name = self.fault.to_string();
        let number = self
            .context
            .record_fault(began_us, &name, &[self.machine], &proof);
        self.context.record_fault_end(number);
        Ok(proof)
    }

    async fn upgrade(&mut self, program: &Path) -> Result<String, ScenarioError> {
        self.context.install(self.machine, program)?;
        let proof = self.restart().await?;

        // Version numbers can't prove an upgrade, because they only change with a release.
        self.context.world_mut()?.first_status(self.machine).await?;
        let pid = self
            .context
            .process(self.machine)?
            .pid()
            .unwrap_or_default();
        let link = format!("/proc/{pid}/exe");
        if fs::read_link(&link).map_err(ScenarioError::file(&link))? != program {
            return Err(self.no_effect("the node is running another executable"));
        }
        Ok(proof)
    }

    async fn restart(&mut self) -> Result<String, ScenarioError> {
        self.context.process(self.machine)?.signal(Signal::TERM)?;
        let world = self.context.world_mut()?;
        let code = world.wait_for_exit(self.machine, STEP_TIMEOUT).await?;
        if code != Some(0) {
            return Err(ScenarioError::step(format!(
                "{}: the node exited with {code:?}",
                self.fault
            )));
        }

        world.start(&[self.machine])?;
        Ok("exited cleanly".to_owned())
    }

    async fn kill(&mut self) -> Result<String, ScenarioError> {
        self.context.world_mut()?.kill(&[self.machine])?;
        let proof = self.stay_down().await;
        self.context.world_mut()?.start(&[self.machine])?;
        Ok(proof)
    }

    async fn power_cut(&mut self, machines: &[u64]) -> Result<String, ScenarioError> {
        let proof = self.power_cycle(machines).await?;
        self.context.world_mut()?.start(machines)?;
        Ok(proof)
    }

    async fn replace(&mut self) -> Result<String, ScenarioError> {
        let proof = self.power_cycle(&[self.machine]).await?;
        copies::clear(&self.context.process(self.machine)?.data_dir())?;

        let world = self.context.world_mut()?;
        world.replace(self.machine, LONG_LIVED).await?;
        Ok(format!(
            "{proof}, and rejoined as node {}",
            world.node_id(self.machine)
        ))
    }

    /// Unlike the scenarios, this doesn't insist on unsynced writes, because the disk is often idle.
    async fn power_cycle(&mut self, machines: &[u64]) -> Result<String, ScenarioError> {
        let began_us = monotonic_us();
        for machine in machines {
            self.context.disk(*machine)?.cut_power();
        }
        let cut = self
            .context
            .kill_after_cut(&self.fault.to_string(), machines, began_us)?;
        let proof = self.stay_down().await;

        let survival = self.context.draw_survival();
        self.context.restore_disks(cut, survival)?;
        Ok(proof)
    }

    async fn stay_down(&mut self) -> String {
        let downtime = DOWNTIME_MAX.mul_f64(self.context.random.random_range(0.1..1.0));
        sleep(downtime).await;
        format!("down for {} ms", downtime.as_millis())
    }

    /// Cuts the link to a follower. The one that receives the requests is the worst case.
    async fn fail_link(&mut self) -> Result<String, ScenarioError> {
        let entry_node = self.baker.entry_node().await;
        let world = self.context.world()?;
        let (_, mut followers) = world.leader_and_followers().await?;
        followers.retain(|follower| *follower != self.machine);
        let entry = followers
            .iter()
            .find(|follower| Some(world.node_id(**follower)) == entry_node);
        let peer = match entry {
            Some(entry) => *entry,
            None => self.context.pick_node(&followers)?,
        };

        let network = self.context.network()?;
        // Earlier power cuts may have dropped packets too.
        network.conditions().dropped = 0;
        network.cut(self.machine, peer);
        network.cut(peer, self.machine);
        sleep(FAULT_TIME).await;

        let dropped = network.heal();
        if dropped == 0 {
            return Err(self.no_effect("no packet was dropped"));
        }
        Ok(format!(
            "{dropped} packets to and from machine {peer} were dropped"
        ))
    }

    async fn slow_link(&mut self) -> Result<String, ScenarioError> {
        let delay = self.draw_delay();
        let network = self.context.network()?;
        network.conditions().slow_uplink = Some((self.machine, delay));
        sleep(FAULT_TIME).await;
        network.conditions().slow_uplink = None;

        let slowed = mem::take(&mut network.conditions().slowed);
        if slowed == 0 {
            return Err(self.no_effect("no packet was delayed"));
        }
        Ok(format!(
            "{} ms more per round trip for {slowed} packets",
            delay.as_millis()
        ))
    }

    async fn slow_disk(&mut self) -> Result<String, ScenarioError> {
        let delay = self.draw_delay();
        let disk = self.context.disk(self.machine)?;
        let slowed_before = disk.stats().slowed;
        disk.set_fsync_delay(FsyncDelay::Fixed(delay));
        sleep(FAULT_TIME).await;
        disk.set_fsync_delay(FsyncDelay::Not);

        let slowed = disk.stats().slowed.saturating_sub(slowed_before);
        if slowed == 0 {
            return Err(self.no_effect("no fsync was delayed"));
        }
        Ok(format!("{} ms more for {slowed} fsyncs", delay.as_millis()))
    }

    async fn stall_disk(&self) -> Result<String, ScenarioError> {
        let disk = self.context.disk(self.machine)?;
        let slowed_before = disk.stats().slowed;
        for _ in 0..STALLS {
            disk.set_fsync_delay(FsyncDelay::Fixed(STALL_TIME));
            sleep(STALL_TIME).await;
            disk.set_fsync_delay(FsyncDelay::Not);
            sleep(BETWEEN_STALLS).await;
        }

        let slowed = disk.stats().slowed.saturating_sub(slowed_before);
        if slowed == 0 {
            return Err(self.no_effect("no fsync stalled"));
        }
        Ok(format!("{slowed} fsyncs stalled"))
    }

    async fn fill_disks(&self) -> Result<String, ScenarioError> {
        for machine in NODES {
            self.context.disk(machine)?.enospc_after(LOW_SPACE_BYTES);
        }
        sleep(FAULT_TIME).await;

        for machine in NODES {
            let disk = self.context.disk(machine)?;
            if disk.stats().free_bytes < LOW_SPACE_BYTES.saturating_mul(2) {
                return Err(self.no_effect("a node has kept its reserve"));
            }
            disk.clear_space_limit();
        }
        Ok("every node released its reserve".to_owned())
    }

    /// Applies the policies with which the keys were first enrolled, as a repeated playbook would.
    async fn replay_apply(&self) -> Result<String, ScenarioError> {
        let mut text = String::new();
        for key in self.context.test_keys() {
            text.push_str(&format!(
                "[[key]]\n\
                 public_key = '{}'\n\
                 role = '{}'\n\
                 chains = {{ {CHAIN} = {FIRST_LEVEL} }}\n\
                 authorized_keys = ['{BAKER_PUBLIC_KEY}']\n",
                key.public_key, key.role
            ));
        }
        let file = self.context.directory().join("keys.toml");
        disk::write_atomically(&file, &[text.as_bytes()]).map_err(ScenarioError::file(&file))?;

        let before = self.generations().await?;
        let arguments = ["key", "apply", "--yes", &file.to_string_lossy()];
        self.context
            .world()?
            .quorate(self.machine, &arguments)
            .await?;
        if self.generations().await? != before {
            return Err(ScenarioError::step("a replayed `key apply` changed a key"));
        }
        Ok("changed no key".to_owned())
    }

    async fn generations(&self) -> Result<Vec<u64>, ScenarioError> {
        let (_, keys) = self.context.world()?.keys(self.machine).await?;
        Ok(keys
            .into_iter()
            .filter_map(|key| Some(key.enrolled?.generation))
            .collect())
    }

    /// Draws 0.1 to 3.2 s on a logarithmic scale, which covers both sides of every timeout.
    fn draw_delay(&mut self) -> Duration {
        let doublings: f64 = self.context.random.random_range(0.0..5.0);
        Duration::from_millis(100).mul_f64(doublings.exp2())
    }

    fn no_effect(&self, instead: &str) -> ScenarioError {
        ScenarioError::no_effect(&self.fault.to_string(), instead)
    }
}
