//! What a node does on every heartbeat. One task does it all, so that an idle node wakes up only once.

use std::sync::Arc;

use super::leadership::Leadership;
use super::raft::node::RaftNode;
use super::state::log_format;
use super::{Context, LeaderMonitor};

/// Runs until it is aborted.
pub(super) async fn run(
    context: Arc<Context>,
    monitor: Arc<LeaderMonitor>,
    leadership: Arc<Leadership>,
    raft_node: Arc<RaftNode>,
) {
    let mut tick = context.ticker.interval(context.times.heartbeat);
    loop {
        tick.tick().await;
        update_election_timer(&monitor, &raft_node);

        let keeps_leading = leadership.review(&raft_node).await;
        if keeps_leading {
            log_format::activate(&context, &raft_node.replica).await;
        }
    }
}

/// Openraft's fallback election timer must follow the same rules as our own campaigns.
fn update_election_timer(monitor: &LeaderMonitor, raft_node: &RaftNode) {
    let is_eligible = monitor.poll_eligibility(raft_node);
    let may_campaign = is_eligible && !monitor.awaits_election();

    let raft_config = raft_node.raft.runtime_config();
    // Setting this wakes openraft up, even if the value is the same.
    if raft_config.is_elect_enabled() != may_campaign {
        raft_config.elect(may_campaign);
    }
}
