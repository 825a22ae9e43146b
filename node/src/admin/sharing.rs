//! Shares the records of the witness in the hellos, and keeps its findings on disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Admin, load, store};
use crate::cluster::{View, responds, some};
use crate::witness::Records;

/// The tag of a [`Report`] in a hello.
const TAG: u8 = 1;

/// The file with the findings, so that a restart does not end their alert.
const FILE: &str = "other-signers.json";

/// What a node tells the others.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Report {
    records: Records,
    /// Why it would not see another signer.
    blind: Option<String>,
    has_heartbeat: bool,
}

impl Admin {
    fn report_of(&self, view: &View, id: u64) -> Option<Report> {
        if view.me != Some(id) {
            let hello = view.peers.get(&id)?.trusted_hello()?;
            return serde_json::from_slice(hello.more.get(&TAG)?).ok();
        }
        let blind = match self.config.octez_node {
            Some(_) => self.witness.blind(),
            None => Some(format!("node {id} leads and has no `octez_node` in node.toml")),
        };
        Some(Report { records: Records::default(), blind, has_heartbeat: self.config.heartbeat_url.is_some() })
    }

    /// Returns why the leader would not see another signer.
    pub(super) fn not_watched(&self, view: &View) -> Option<String> {
        let leader = view.leader?;
        match self.report_of(view, leader) {
            Some(report) => report.blind,
            None => Some(format!("node {leader} leads and runs an earlier version")),
        }
    }

    /// Names the nodes that would send no heartbeats as the leader, although another one would.
    pub(super) fn without_heartbeat(&self, view: &View) -> Option<String> {
        let voters = view.voters.iter().filter(|id| {
            let peer = view.peers.get(id);
            peer.is_none_or(|peer| responds(peer, &self.times))
        });
        let reports = voters.filter_map(|id| Some((id, self.report_of(view, *id)?)));
        let (with, without): (Vec<_>, Vec<_>) = reports.partition(|(_, it)| it.has_heartbeat);
        let nodes: Vec<_> = without.iter().map(|(id, _)| format!("node {id}")).collect();
        (!with.is_empty() && !nodes.is_empty()).then(|| {
            format!(
                "there is no `heartbeat_url` on {}, so you get a false alarm when the leader changes; add it to \
                 node.toml there, and restart the node",
                nodes.join(" and ")
            )
        })
    }
}

/// Exchanges the records with the other nodes. Runs until it is aborted.
pub(crate) async fn share_records(admin: Arc<Admin>) {
    let file = admin.config.data_dir.join(FILE);
    let mut stored: BTreeMap<_, _> = load(&file).unwrap_or_default();
    for turn in 0.. {
        let view = admin.cluster.view().borrow().clone();
        if let Some((replica, me)) = admin.cluster.replica().zip(view.me) {
            let on_disk = Records { findings: stored.clone(), ..Records::default() };
            let reports = view.peers.keys().filter_map(|id| admin.report_of(&view, *id));
            for records in reports.map(|report| report.records).chain([on_disk]) {
                admin.witness.merge(records, &replica.state());
            }
            let Records { findings, tallies } = admin.witness.records();
            let report = Report {
                records: Records {
                    findings: some(findings.iter(), turn).map(|(key, one)| (*key, one.clone())).collect(),
                    tallies: some(tallies.iter(), turn).map(|(key, one)| (*key, one.clone())).collect(),
                },
                ..admin.report_of(&view, me).unwrap_or_default()
            };
            let report = serde_json::to_vec(&report).unwrap_or_default();
            admin.cluster.add_to_hellos(TAG, report);
            if findings != stored {
                if let Err(error) = store(&file, &findings) {
                    tracing::warn!(%error, "cannot store why keys were disabled");
                }
                stored = findings;
            }
        }
        sleep(admin.times.hello_interval).await;
    }
}
