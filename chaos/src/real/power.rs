//! Cuts and restores the power of machines.

use lossyfs::Survival;
use node::run::audit::monotonic_us;
use rand::RngExt as _;
use tokio::time::Duration;

use super::context::ScenarioContext;
use super::error::ScenarioError;

/// The ways in which a journaling file system can lose unsynced writes.
pub(crate) const SURVIVAL_MODES: [Survival; 4] = [
    Survival::Drop,
    Survival::Prefix,
    Survival::Torn,
    Survival::Journaled,
];

/// How long to wait for the fsync at which the power is cut.
pub(crate) const FSYNC_TIMEOUT: Duration = Duration::from_secs(20);

/// A power cut in progress.
#[derive(Debug)]
#[must_use = "the machines have no power until it is restored"]
pub(crate) struct PowerCut {
    name: String,
    nodes: Vec<u64>,
    at_us: u64,
    proof: Vec<String>,
}

/// The fsync at which the power is cut.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fsync {
    /// Just before the `n`-th fsync from now. Its data is lost.
    Before(u64),
    /// Just after the `n`-th fsync from now, before it returns.
    After(u64),
}

impl ScenarioContext {
    /// Cuts the power to `nodes`. All disks are frozen before any process is killed, so that no
    /// node can acknowledge a later write. Fails if there were no unsynced writes to lose.
    pub(crate) fn cut_power(
        &mut self,
        name: &str,
        nodes: &[u64],
    ) -> Result<PowerCut, ScenarioError> {
        let at_us = monotonic_us();
        for id in nodes {
            self.disk(*id)?.cut_power();
        }
        let cut = self.kill_after_cut(name, nodes, at_us)?;

        let mut pending = 0_u64;
        for id in nodes {
            let stats = self.disk(*id)?.stats();
            pending = pending.saturating_add(stats.pending_ops);
        }
        if pending == 0 {
            return Err(ScenarioError::no_effect(&cut.name, "everything was synced"));
        }
        Ok(cut)
    }

    /// Cuts the power of one machine at a chosen fsync.
    pub(crate) async fn cut_power_at(
        &mut self,
        name: &str,
        node: u64,
        fsync: Fsync,
    ) -> Result<PowerCut, ScenarioError> {
        let machine = self.world()?.machine(node)?;
        arm_power_cut(&machine.disk()?, fsync);
        machine.wait_for_power_cut(name, FSYNC_TIMEOUT).await?;
        self.kill_after_cut(name, &[node], monotonic_us())
    }

    /// Kills the processes after their disks were frozen, and records what was not synced.
    pub(crate) fn kill_after_cut(
        &mut self,
        name: &str,
        nodes: &[u64],
        at_us: u64,
    ) -> Result<PowerCut, ScenarioError> {
        self.world_mut()?.kill(nodes)?;

        let mut proof = Vec::new();
        for id in nodes {
            let stats = self.disk(*id)?.stats();
            if !stats.is_cut {
                return Err(ScenarioError::no_effect(
                    name,
                    format!("the disk of node {id} is not frozen"),
                ));
            }
            proof.push(format!(
                "node {id}: frozen after {} fsyncs with {} changes ({} bytes) not synced",
                stats.fsyncs, stats.pending_ops, stats.pending_bytes
            ));
        }

        Ok(PowerCut {
            name: name.to_owned(),
            nodes: nodes.to_vec(),
            at_us,
            proof,
        })
    }

    /// Restores power to the disks without starting the nodes.
    pub(crate) fn restore_disks(
        &mut self,
        cut: PowerCut,
        survival: Survival,
    ) -> Result<(), ScenarioError> {
        let PowerCut {
            name,
            nodes,
            at_us,
            mut proof,
        } = cut;

        for id in &nodes {
            let seed = self.random.random();
            let reboot = self.disk(*id)?.reboot(survival, seed);
            proof.push(format!(
                "node {id}: {survival} dropped {} of {} changes and tore {} ({} bytes lost)",
                reboot.dropped_ops, reboot.pending_ops, reboot.torn_ops, reboot.dropped_bytes
            ));
        }

        let fault = self.record_fault(at_us, &name, &nodes, &proof.join("; "));
        self.record_fault_end(fault);
        Ok(())
    }

    /// Restores the power and starts the processes.
    pub(crate) fn restore_power(
        &mut self,
        cut: PowerCut,
        survival: Survival,
    ) -> Result<(), ScenarioError> {
        let nodes = cut.nodes.clone();
        self.restore_disks(cut, survival)?;
        self.world_mut()?.start(&nodes)
    }

    pub(crate) fn draw_survival(&mut self) -> Survival {
        let number = self.random.random_range(0..SURVIVAL_MODES.len());
        SURVIVAL_MODES
            .get(number)
            .copied()
            .unwrap_or(Survival::Drop)
    }
}

/// Schedules a power cut at `fsync`.
pub(crate) fn arm_power_cut(disk: &lossyfs::Control, fsync: Fsync) {
    match fsync {
        Fsync::Before(n) => disk.cut_at_fsync(n, lossyfs::CutTiming::Before),
        Fsync::After(n) => disk.cut_at_fsync(n, lossyfs::CutTiming::After),
    }
}
