//! Fences the [lost clusters](rules::lost_cluster) that this cluster has replaced through recovery.
//!
//! The leader signs a fencing order for each of them, which reaches the old nodes in our
//! announcements. They shut down and report the highest levels that they may have signed. This
//! module commits both the orders and the reports.
//!
//! **Invariant:** only a recovery creates a fencing order.

use std::collections::BTreeMap;

use rules::command::OperatorCommand;
use rules::lost_cluster::{FENCING_SIGNATURES_MAX, FencingSignatures, LostCluster};
use rules::policy::FencingRequest;

use super::rule::LocalCluster;
use crate::cluster::{Capabilities, Cluster, after};
use crate::request::SignerRequest;
use crate::request::reply::Reply;

/// Commits new reports and fencing orders on every heartbeat. Runs until it is aborted.
pub(super) async fn run(cluster: &Cluster) {
    let rivals = &cluster.0.rivals;
    let context = &rivals.context;
    let mut tick = context.ticker.interval(context.times.heartbeat);

    loop {
        tick.tick().await;

        // Relayed announcements may have been trimmed, so use only those received directly.
        let mut commands: Vec<_> = rivals.with_announcements(|local, _| {
            rivals
                .refresh_cache(local)
                .iter()
                .filter_map(|verified| {
                    local.command_for_fenced_report(verified.sender, &verified.content)
                })
                .collect()
        });
        if let Some(command) = sign_fencing_order(cluster).await {
            commands.push(command);
        }

        for command in commands {
            let description = command.to_string();
            match cluster
                .propose(command, after(cluster.request_timeout()))
                .await
            {
                Ok(_) => tracing::info!(
                    command = description,
                    "recorded progress in fencing the old cluster"
                ),
                Err(error) => {
                    tracing::debug!(
                        %error,
                        "cannot record progress in fencing the old cluster; retrying"
                    )
                }
            }
        }
    }
}

/// On the leader, signs one missing fencing order and returns the command that records it.
async fn sign_fencing_order(cluster: &Cluster) -> Option<OperatorCommand> {
    let signer = cluster.key_holder()?;
    if !cluster.0.context.view.borrow().is_leader {
        return None;
    }
    if cluster.replica()?.state().lost_clusters.is_empty() {
        return None;
    }

    let own = cluster.capabilities();
    let request = cluster
        .0
        .rivals
        .with_local_cluster(|local| next_missing_order(local, &own))?;
    let FencingRequest { key, cluster: id } = request;
    // `Stop` requests a fencing order, and `None` means that no peer forwarded the request.
    let Reply::Proven { proof } = signer.sign(SignerRequest::Stop(request), None).await else {
        return None;
    };

    Some(OperatorCommand::LostCluster {
        id,
        add: Box::new(LostCluster {
            nodes: BTreeMap::new(),
            orders: FencingSignatures::from([(key, proof)]),
        }),
        signed: Vec::new(),
    })
}

/// Finds a lost cluster, and a key that hasn't signed its order yet. Several keys sign each order,
/// because an old node accepts only the keys that are enrolled in its own cluster.
fn next_missing_order(local: &LocalCluster<'_>, own: &Capabilities) -> Option<FencingRequest> {
    for (cluster, lost) in local.lost_clusters() {
        if lost.orders.len() >= FENCING_SIGNATURES_MAX {
            continue;
        }

        for &key in own.can_sign.keys() {
            // Shares sign only what the baker requests, and devices sign only Tezos messages.
            let can_sign_order = own.has_full_key(&key) && !own.device_keys.contains_key(&key);
            if can_sign_order && !lost.orders.contains_key(&key) {
                return Some(FencingRequest { key, cluster });
            }
        }
    }
    None
}
