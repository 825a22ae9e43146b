//! The configuration of openraft, with a reason for each setting that is not the default.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};
use rules::mutant::{self, Mutant};

use crate::config::{Snapshots, Times};
use crate::peers::link::SNAPSHOT_TIMEOUT;

/// Creates the configuration for these times and snapshots.
pub(super) fn create(times: &Times, snapshots: Snapshots) -> Result<Arc<Config>, ConfigError> {
    let response_timeout = match mutant::active(Mutant::RaftImpatient) {
        true => times.heartbeat,
        false => times.response_timeout(),
    };
    let config = Config {
        cluster_name: "quorate".to_owned(),
        // Openraft gives up a message after this time, and its times cannot change while it runs. So they are long
        // enough for any network, and `leader_watch` sends the heartbeats and starts the elections.
        heartbeat_interval: millis(response_timeout),
        // Also the time limit of a vote.
        election_timeout_min: millis(response_timeout.saturating_add(times.election_min)),
        // Also the lease, without which a leader takes no entries. It permits no signature.
        election_timeout_max: millis(response_timeout.saturating_add(times.election_max)),
        // The default is 300. A message must cross an ocean in time, even if packets are lost.
        max_payload_entries: 100,
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshots.every),
        max_in_snapshot_log_to_keep: snapshots.keep,
        purge_batch_size: snapshots.purge_batch,
        replication_lag_threshold: snapshots.every.max(snapshots.keep).saturating_mul(2),
        // A leader that restarts must be elected again. If it resumed its term after a power cut,
        // it could write another entry with a term and index that a follower already has.
        enable_leader_restore: Some(mutant::active(Mutant::LeaderRestoreLeftOn)),
        // Without a pre-vote, a node that cannot win would still raise the term and depose the
        // leader.
        enable_pre_vote: Some(true),
        // A node becomes a candidate only after it has heard from its peers: see `CandidateFilter`.
        enable_elect: false,
        // A follower whose log became shorter has lost data. It must be refused, not filled up
        // again.
        allow_log_reversion: None,
        // The default is 200 ms, which is too long for a peer that was away for a moment.
        backoff: "50ms 100ms 200ms ..400ms".to_owned(),
        ..Config::default()
    };
    config.validate().map(Arc::new)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safety_critical_settings_are_set_explicitly() {
        let config = create(&Times::default(), Snapshots::default()).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.allow_log_reversion, None);
        assert_eq!(
            (config.election_timeout_min, config.election_timeout_max),
            (2350, 2500)
        );
    }
}
