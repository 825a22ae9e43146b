//! The configuration of openraft, with a reason for each setting that is not the default.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};
use rules::mutant::{self, Mutant};

use crate::config::{Snapshots, Times};
use crate::peers::link::SNAPSHOT_TIMEOUT;

pub(in crate::cluster) fn create(
    times: &Times,
    snapshots: Snapshots,
) -> Result<Arc<Config>, ConfigError> {
    let mut response_timeout = times.response_timeout();
    if mutant::active(Mutant::RaftImpatient) {
        response_timeout = times.heartbeat;
    }

    let config = Config {
        cluster_name: "quorate".to_owned(),
        // Openraft also uses this as the timeout for an append, and can't change it at run time. We
        // make it long enough for any network, and trigger heartbeats and elections ourselves in
        // `leader_watch`.
        heartbeat_interval: millis(response_timeout),
        // This is also the timeout for a vote request.
        election_timeout_min: millis(response_timeout.saturating_add(times.election_min)),
        // This is also the leader's lease, which it needs to accept entries. The lease never
        // authorizes a signature.
        election_timeout_max: millis(response_timeout.saturating_add(times.election_max)),
        // A batch must arrive in time even on a lossy intercontinental link. The default is 300.
        max_payload_entries: 100,
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshots.every),
        max_in_snapshot_log_to_keep: snapshots.keep,
        purge_batch_size: snapshots.purge_batch,
        // Otherwise, a restarted leader would campaign immediately, without a pre-vote and before
        // its peers have checked its disk for a rollback.
        enable_leader_restore: Some(false),
        // Without a pre-vote, a node that cannot win would still raise the term and depose the
        // leader.
        enable_pre_vote: Some(true),
        // A node becomes a candidate only after it has heard from its peers: see `CandidateFilter`.
        enable_elect: false,
        // A follower whose log has shrunk has lost data, so it must be rejected, not repaired.
        allow_log_reversion: None,
        // The default of 200 ms is too long for a peer that was only briefly unreachable.
        backoff: Some("50ms 100ms 200ms ..400ms".to_owned()),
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
