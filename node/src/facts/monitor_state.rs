//! Shares whether this node's chain monitor can detect other signers, and reads the leader's answer.

use super::Observer;
use crate::cluster::View;

impl Observer {
    pub(super) fn publish_monitor_state(&self, view: &View) {
        if view.own_id.is_none() {
            return;
        }

        let unmonitored_reason = self.own_unmonitored_reason();
        self.cluster.update_hello_extensions(|extensions| {
            let report = extensions.records.get_or_insert_default();
            report.unmonitored_reason = unmonitored_reason;
        });
    }

    /// Returns why the leader can't detect other signers.
    pub(super) fn unmonitored_reason(&self, view: &View) -> Option<String> {
        let leader = view.leader?;
        if view.own_id == Some(leader) {
            return self.own_unmonitored_reason();
        }

        let peer = view.peers.get(&leader);
        match peer.and_then(|peer| peer.trusted_extensions()?.records.as_ref()) {
            Some(report) => report.unmonitored_reason.clone(),
            None => Some("the leader has not reported on its chain monitor yet".to_owned()),
        }
    }

    fn own_unmonitored_reason(&self) -> Option<String> {
        match self.config.octez_node {
            Some(_) => self.chain_monitor.unmonitored_reason(),
            None => Some("the leader has no `octez_node` in node.toml".to_owned()),
        }
    }
}
