//! Reports the crash of a background task that the node can sign without.
//!
//! The node keeps running, because all nodes read the same chain data. If a bug in the monitoring
//! stopped a node, it would soon have stopped all of them.

use status::Fault;

use crate::cluster::Cluster;
use crate::metrics::Faults;
use crate::tasks::Tasks;

/// Returns a group in which a panic becomes a fault that lasts until the node restarts.
pub(super) fn reported_tasks(cluster: Cluster, faults: Faults) -> Tasks {
    Tasks::new(move |name| {
        let fault = Fault::CrashedTask {
            name: name.to_owned(),
        };
        tracing::error!("{fault}; restart this node, and report the error logged above");
        faults.set(name, Some(fault));

        // The crashed task could be the one that publishes our faults.
        cluster.update_hello_extensions(|extensions| {
            extensions.diagnostics.get_or_insert_default().faults = faults.all();
        });
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use rules::NodeId;

    use super::*;
    use crate::cluster::View;
    use crate::cluster::tests::simulated::bootstrapped;

    #[tokio::test(start_paused = true)]
    async fn a_crashed_task_is_reported_to_the_peers_and_the_node_keeps_running() {
        let nodes = bootstrapped(&Arc::default()).await;
        let cluster = &nodes[&NodeId(1)].cluster;
        let faults = Faults::default();
        let tasks = reported_tasks(cluster.clone(), faults.clone());
        tasks.spawn("mempool", async { panic!("injected by the test") });

        let expected = [Fault::CrashedTask {
            name: "mempool".to_owned(),
        }];
        let has_heard = |view: &View| {
            let peer = view.peers.get(&NodeId(1));
            peer.and_then(|peer| peer.extensions.diagnostics.as_ref())
                .is_some_and(|diagnostics| diagnostics.faults == expected)
        };
        nodes[&NodeId(2)].sees(has_heard).await;

        assert_eq!(faults.all(), expected);
        assert!(cluster.wait_for_fatal_error().now_or_never().is_none());
    }
}
