//! Watches what this node can do, for its peers and for its own health.

use std::sync::Arc;
use std::time::Duration;

use raft_store::state_machine::run_blocking;
use rules::member::{DiskHealth, Power};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::{Capabilities, Cluster, View};
use crate::keys::Keyring;

/// Updates the capabilities of `cluster` at this interval, and when a token is connected or removed
/// or the drain starts. Runs until it is aborted.
pub async fn watch(
    cluster: Cluster,
    keyring: Arc<Keyring>,
    mut draining: watch::Receiver<bool>,
    power: watch::Receiver<Power>,
    interval: Duration,
) {
    let mut changes = keyring.changes();
    let mut disk = DiskSpeed::default();
    let mut space = FreeSpace::default();
    loop {
        let health = space.health(|| run_blocking(|| cluster.data_dir().check_disk()));
        changes.borrow_and_update();
        let draining_now = *draining.borrow_and_update();
        let mut capabilities = current(&cluster, &keyring, draining_now, health);
        if disk.is_slow(&cluster.view().borrow(), interval) && capabilities.disk != DiskHealth::Full
        {
            capabilities.disk = DiskHealth::Slow;
        }
        capabilities.power = *power.borrow();
        cluster.set_keystore_timing(keyring.timing());
        cluster.set_capabilities(capabilities);
        tokio::select! {
            () = cluster.ticker().next(interval) => {}
            // The keyring exists as long as this task.
            _ = changes.changed() => {}
            changed = draining.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Limits how often free space is checked, because each check moves the worker to another thread.
#[derive(Debug, Default)]
struct FreeSpace {
    healthy_at: Option<Instant>,
}

impl FreeSpace {
    const INTERVAL: Duration = Duration::from_secs(2);

    /// A disk that is running low is checked on every call, so that its reserve is released before a write fails.
    fn health(&mut self, check: impl FnOnce() -> DiskHealth) -> DiskHealth {
        if self
            .healthy_at
            .is_some_and(|at| at.elapsed() < Self::INTERVAL)
        {
            return DiskHealth::Healthy;
        }

        let health = check();
        self.healthy_at = (health == DiskHealth::Healthy).then(Instant::now);
        health
    }
}

/// The last fsyncs of the log.
#[derive(Debug, Default)]
struct DiskSpeed {
    /// The last entry, and how long its fsync took.
    last: (Option<u64>, Duration),
    /// How many fsyncs in a row were slow.
    slow: u32,
}

/// A disk is slow after this number of slow fsyncs. Every disk has one now and then.
const SLOW_FSYNCS: u32 = 5;

impl DiskSpeed {
    /// Returns whether fsyncs take so long that they delay heartbeats.
    fn is_slow(&mut self, view: &View, heartbeat: Duration) -> bool {
        let last = (view.last_log, view.last_fsync);
        if last != self.last {
            self.last = last;
            self.slow = match view.last_fsync.saturating_mul(2) > heartbeat {
                true => self.slow.saturating_add(1),
                false => 0,
            };
        }
        self.slow >= SLOW_FSYNCS
    }
}

fn current(cluster: &Cluster, keyring: &Keyring, draining: bool, disk: DiskHealth) -> Capabilities {
    let view = cluster.view().borrow().clone();
    let mut capabilities = Capabilities {
        // The only voter keeps serving until another one takes its place.
        draining: draining || (view.is_leaving() && view.voters.len() > 1),
        disk,
        votes_only: keyring.votes_only(),
        ..Capabilities::default()
    };
    if let Some(replica) = cluster.replica() {
        keyring.follow(replica, &[]);
        let state = replica.state();
        for (hash, key) in state.keys.iter().filter(|(_, key)| key.enabled) {
            let holding = keyring.usable_holding(hash, &key.policy);
            let can_sign = match holding.as_ref().filter(|holding| !holding.has_whole_key) {
                Some(holding) => view.has_partners(hash, holding),
                None => keyring.signer(hash, key.policy.signatures).is_ok(),
            };
            capabilities.can_sign.insert(*hash, can_sign);
            if key.policy.signatures == rules::state::SignatureMode::Auto
                && keyring.is_deterministic(hash)
            {
                capabilities.deterministic_keys.insert(*hash);
            }
            capabilities
                .shares
                .extend(holding.map(|holding| (*hash, holding)));
        }
    }
    capabilities.add_devices(keyring);
    let failed = Vec::from_iter(
        capabilities
            .device_keys
            .iter()
            .filter_map(|(key, failure)| failure.map(|_| (*key, false))),
    );
    if !failed.is_empty() && cluster.leaves_failed_keys(&capabilities) {
        capabilities.can_sign.extend(failed);
    }
    capabilities
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn free_space_is_checked_every_two_seconds_until_it_runs_low_r17() {
        let mut space = FreeSpace::default();
        assert_eq!(space.health(|| DiskHealth::Healthy), DiskHealth::Healthy);
        tokio::time::advance(Duration::from_millis(1_900)).await;
        assert_eq!(
            space.health(|| panic!("checked too soon")),
            DiskHealth::Healthy
        );

        tokio::time::advance(Duration::from_millis(100)).await;
        for health in [
            DiskHealth::AlmostFull,
            DiskHealth::Full,
            DiskHealth::Healthy,
        ] {
            assert_eq!(space.health(|| health), health);
        }
    }

    #[test]
    fn a_disk_is_slow_after_several_slow_fsyncs_r18() {
        let heartbeat = Duration::from_millis(100);
        let mut disk = DiskSpeed::default();
        let mut fsync = |entry, ms| {
            let view = View {
                last_log: Some(entry),
                last_fsync: Duration::from_millis(ms),
                ..View::default()
            };
            disk.is_slow(&view, heartbeat)
        };
        assert!((1..=4).all(|entry| !fsync(entry, 60)));
        assert!(!fsync(4, 60), "the same fsync counts once");
        assert!(fsync(5, 60));
        assert!(!fsync(6, 10), "it is fast again");
    }
}
