//! Shares the records of the witness in the hellos, and keeps its findings on disk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use status::Finding;
use tezos::PublicKeyHash;

use super::{Observer, store};
use crate::cluster::{View, some};
use crate::witness::Records;

/// The tag of a [`Report`] in a hello.
const TAG: u8 = 1;

/// The file with the findings, so that a restart does not end their alert.
pub(super) const FILE: &str = "other-signers.json";

/// What a node tells the others.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Report {
    records: Records,
    /// Why it would not see another signer.
    blind: Option<String>,
    /// Only versions up to 0.6.0 read this.
    has_heartbeat: bool,
}

impl Observer {
    fn report_of(&self, view: &View, id: u64) -> Option<Report> {
        if view.me != Some(id) {
            let hello = view.peers.get(&id)?.trusted_hello()?;
            return crate::input::foreign(hello.more.get(&TAG)?).ok();
        }
        let blind = match self.config.octez_node {
            Some(_) => self.witness.blind(),
            None => Some("the leader has no `octez_node` in node.toml".to_owned()),
        };
        Some(Report { records: Records::default(), blind, has_heartbeat: self.config.heartbeat_url.is_some() })
    }

    /// Returns why the leader would not see another signer.
    pub(super) fn not_watched(&self, view: &View) -> Option<String> {
        let leader = view.leader?;
        match self.report_of(view, leader) {
            Some(report) => report.blind,
            None => Some("the leader runs an earlier version".to_owned()),
        }
    }

    /// Exchanges the records with the other nodes. `stored` are the findings on disk.
    pub(super) fn share_records(&self, view: &View, stored: &mut BTreeMap<PublicKeyHash, Finding>, turn: usize) {
        let Some((replica, me)) = self.cluster.replica().zip(view.me) else { return };
        let on_disk = Records { findings: stored.clone(), ..Records::default() };
        let reports = view.peers.keys().filter_map(|id| self.report_of(view, *id));
        for records in reports.map(|report| report.records).chain([on_disk]) {
            self.witness.merge(records, &replica.state());
        }
        let Records { findings, tallies } = self.witness.records();
        let records = Records {
            findings: some(findings.iter(), turn).map(|(key, one)| (*key, one.clone())).collect(),
            tallies: some(tallies.iter(), turn).map(|(key, one)| (*key, one.clone())).collect(),
        };
        let report = Report { records, ..self.report_of(view, me).unwrap_or_default() };
        self.cluster.add_to_hellos(TAG, serde_json::to_vec(&report).unwrap_or_default());
        if findings != *stored {
            if let Err(error) = store(&self.config.data_dir.join(FILE), &findings) {
                tracing::warn!(%error, "cannot store why keys were disabled");
            }
            *stored = findings;
        }
    }
}
