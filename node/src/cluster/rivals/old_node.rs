//! Reports the nodes of lost clusters that may still sign.

use std::collections::BTreeSet;

use rules::member::{Fingerprint, Member};
use rules::state::State;
use serde::{Deserialize, Serialize};

/// A node of a lost cluster that may still sign.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OldNode {
    /// The id of the lost cluster, in hexadecimal.
    pub cluster_id: String,
    /// The id that it has there.
    pub id: u64,
    /// Its last address.
    pub address: String,
    /// The fingerprint of its key.
    pub fingerprint: Fingerprint,
    /// Why it does not stop although it runs; `None` if no node was found at its address.
    pub runs: Option<String>,
}

impl OldNode {
    /// Returns all old nodes in the state of a cluster.
    pub fn all(state: &State) -> Vec<Self> {
        Self::with(state, &BTreeSet::new())
    }

    /// The same with those that run, also if an operator said that they cannot return.
    pub(super) fn with(state: &State, running: &BTreeSet<Fingerprint>) -> Vec<Self> {
        let nodes = Self::lost(state).filter_map(|(mut node, has_stopped)| {
            let runs = running.contains(&node.fingerprint);
            node.runs = runs.then(|| "it has accepted no order".to_owned());
            (!has_stopped || runs).then_some(node)
        });
        nodes.collect()
    }

    /// Returns the nodes of lost clusters that cannot return.
    pub(crate) fn stopped(state: &State) -> impl Iterator<Item = Self> {
        Self::lost(state).filter_map(|(node, has_stopped)| has_stopped.then_some(node))
    }

    /// Creates the report of a node that was not found.
    pub(crate) fn new(cluster: [u8; 16], id: u64, member: Member) -> Self {
        Self {
            cluster_id: hex::encode(cluster),
            id,
            address: member.address,
            fingerprint: member.fingerprint,
            runs: None,
        }
    }

    fn lost(state: &State) -> impl Iterator<Item = (Self, bool)> {
        state.lost_clusters.iter().flat_map(|(cluster, lost)| {
            let nodes = lost.nodes.iter();
            nodes.map(|(id, node)| (Self::new(*cluster, *id, node.member.clone()), node.stopped))
        })
    }

    /// Says what is wrong and what to do.
    pub fn warning(&self) -> String {
        let Self { id, address, .. } = self;
        match &self.runs {
            Some(reason) => format!(
                "node {id} of the lost cluster runs at {address} and does not stop ({reason}); switch it \
                 off now, or it signs too and you get slashed"
            ),
            None => format!(
                "node {id} of the lost cluster may return at {address}, and is looked for there; let it \
                 reach this cluster, which stops it permanently, or if its disk is destroyed, run \
                 `quorate cluster forget {address}`"
            ),
        }
    }
}
