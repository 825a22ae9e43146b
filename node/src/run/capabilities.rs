//! Tracks this node's capabilities: which keys it can sign with, and the state of its disk and
//! power supply. They feed into leader selection and the node's own health checks.

use std::sync::Arc;
use std::time::Duration;

use raft_store::runtime::run_blocking;
use rules::health::{DiskHealth, Power};
use rules::state::SignatureMode;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::{Capabilities, Cluster, View};
use crate::keys::Keyring;

/// Publishes this node's capabilities every `interval`, and immediately when a keystore changes or
/// a drain (a graceful shutdown) starts. Runs until aborted.
pub async fn watch_capabilities(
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
        // Mark changes as seen before reading the keyring, so that a later one wakes us again.
        changes.borrow_and_update();
        let draining_now = *draining.borrow_and_update();
        let mut capabilities = collect_capabilities(&cluster, &keyring, draining_now, health);

        disk.observe(&cluster.view().borrow(), interval);
        if disk.is_slow() && capabilities.disk != DiskHealth::Full {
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

    /// A disk that is running low is checked on every call, so that its reserve is released before
    /// a write fails.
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

/// Detects a disk whose fsyncs are slow enough to delay heartbeats.
#[derive(Debug, Default)]
struct DiskSpeed {
    /// The last log index and fsync time observed, so that each fsync is counted only once.
    last_sample: (Option<u64>, Duration),
    consecutive_slow: u32,
}

/// A disk is slow after this number of slow fsyncs. Every disk has one now and then.
const SLOW_FSYNCS: u32 = 5;

impl DiskSpeed {
    fn observe(&mut self, view: &View, heartbeat: Duration) {
        let sample = (view.last_log_index, view.last_fsync);
        if sample == self.last_sample {
            return;
        }
        self.last_sample = sample;

        let exceeds_half_heartbeat = view.last_fsync.saturating_mul(2) > heartbeat;
        if exceeds_half_heartbeat {
            self.consecutive_slow = self.consecutive_slow.saturating_add(1);
        } else {
            self.consecutive_slow = 0;
        }
    }

    const fn is_slow(&self) -> bool {
        self.consecutive_slow >= SLOW_FSYNCS
    }
}

/// Collects the capabilities other than the disk's speed and the power supply.
///
/// `can_sign` gets an entry for every enabled key, usable or not. It must be filled in before
/// `add_devices`, which relies on it to ignore the failures of disabled keys. Failed keys are
/// withdrawn last, because that decision compares the result with the peers' capabilities.
fn collect_capabilities(
    cluster: &Cluster,
    keyring: &Keyring,
    draining: bool,
    disk: DiskHealth,
) -> Capabilities {
    let view = cluster.view().borrow().clone();
    let mut capabilities = Capabilities {
        // The only voter keeps serving until another one takes its place.
        draining: draining || (view.is_leaving() && view.voters.len() > 1),
        disk,
        is_low_on_space: matches!(disk, DiskHealth::AlmostFull | DiskHealth::Full),
        is_voting_only: keyring.is_voting_only(),
        ..Capabilities::default()
    };

    if let Some(replica) = cluster.replica() {
        // Update the local records of threshold keys first, because they determine which shares are
        // usable. The empty list means that there are no splits from peers to add.
        keyring.share_ring().sync_trust_state(replica, &[]);
        let state = replica.state();
        for (hash, key) in state.keys.iter().filter(|(_, key)| !key.is_stopped()) {
            let held = keyring.share_ring().usable_held_shares(hash, &key.policy);
            let can_sign = match &held {
                // A share of a threshold key is only useful if enough peers hold the others.
                Some(held) if !held.has_whole_key => view.has_enough_cosigners(hash, held),
                _ => keyring.signer(hash, key.policy.signatures).is_ok(),
            };
            capabilities.can_sign.insert(*hash, can_sign);

            if key.policy.signatures == SignatureMode::Auto && keyring.is_deterministic(hash) {
                capabilities.deterministic_keys.insert(*hash);
            }
            if let Some(held) = held {
                capabilities.shares.insert(*hash, held);
            }
        }
    }

    capabilities.add_devices(keyring);
    withdraw_failed_keys(cluster, &mut capabilities);
    capabilities
}

/// Stops advertising the keys that our device failed to sign with, unless this node is the one
/// that should try next.
fn withdraw_failed_keys(cluster: &Cluster, capabilities: &mut Capabilities) {
    let failed: Vec<_> = capabilities
        .device_keys
        .iter()
        .filter(|(_, failure)| failure.is_some())
        .map(|(key, _)| *key)
        .collect();
    if !failed.is_empty() && cluster.should_withdraw_failed_keys(capabilities) {
        for key in failed {
            capabilities.can_sign.insert(key, false);
        }
    }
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
                last_log_index: Some(entry),
                last_fsync: Duration::from_millis(ms),
                ..View::default()
            };
            disk.observe(&view, heartbeat);
            disk.is_slow()
        };

        assert!((1..=4).all(|entry| !fsync(entry, 60)));
        assert!(!fsync(4, 60), "the same fsync counts once");
        assert!(fsync(5, 60));
        assert!(!fsync(6, 10), "it is fast again");
    }
}
