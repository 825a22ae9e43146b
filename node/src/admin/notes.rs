//! What nodes say about themselves for their operator: their names, their times, and which load balancers know them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rules::member::Fingerprint;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Admin, NodeReport, load, store};
use crate::cluster::View;
use crate::config::node_name;

/// The tag of a [`Note`] in a hello.
const TAG: u8 = 0;

/// The file with the names of the other nodes, so that a dead one keeps its name.
const FILE: &str = "names.json";

/// A client counts as a load balancer after this number of health checks, until it has sent none for a while.
const CHECKS_MIN: u32 = 10;
const SILENCE: Duration = Duration::from_secs(60);
const CLIENTS_MAX: usize = 16;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Note {
    name: Option<String>,
    /// How often each client has asked whether the node is ready.
    checks: BTreeMap<IpAddr, u32>,
    /// Its `[times]` that differ from the defaults. Versions up to 0.6.0 do not say that.
    times: Option<BTreeMap<String, u64>>,
}

/// What this node has noted.
#[derive(Debug)]
pub(crate) struct Notes {
    names: BTreeMap<Fingerprint, String>,
    checks: BTreeMap<IpAddr, (u32, Instant)>,
}

impl Notes {
    pub(super) fn load(dir: &Path) -> Self {
        Self { names: load(&dir.join(FILE)).unwrap_or_default(), checks: BTreeMap::new() }
    }

    /// Counts a health check.
    pub(crate) fn checked_by(&mut self, client: IpAddr) {
        let before = self.checks.remove(&client).map_or(0, |(count, _)| count);
        if self.checks.len() < CLIENTS_MAX {
            self.checks.insert(client, (before.saturating_add(1), Instant::now()));
        }
    }
}

impl Admin {
    fn own_note(&self) -> Note {
        let checks = &mut self.notes.lock().checks;
        checks.retain(|_, (_, at)| at.elapsed() < SILENCE);
        Note {
            name: self.config.name.clone(),
            times: Some(self.times.changed()),
            checks: checks.iter().map(|(client, (count, _))| (*client, *count)).collect(),
        }
    }

    fn note_of(&self, view: &View, id: u64) -> Option<Note> {
        match view.me == Some(id) {
            true => Some(self.own_note()),
            false => serde_json::from_slice(view.peers.get(&id)?.hello.as_ref()?.more.get(&TAG)?).ok(),
        }
    }

    /// Returns the name of a node.
    pub(super) fn name_of(&self, view: &View, id: u64, key: Fingerprint) -> String {
        let name = match self.note_of(view, id) {
            Some(note) => note.name.and_then(|name| node_name(&name).ok()),
            None => self.notes.lock().names.get(&key).cloned(),
        };
        name.unwrap_or_else(|| format!("n{id}"))
    }

    /// Names the nodes with other `[times]` than this one.
    pub(super) fn other_times(&self, view: &View) -> Option<String> {
        let own = self.times.changed();
        let differs = |id: &u64| self.note_of(view, *id).and_then(|note| note.times).is_some_and(|its| its != own);
        let others = view.responding_voters(&self.times).filter(differs);
        let others: Vec<_> = others.map(|id| format!("node {id}")).collect();
        (!others.is_empty()).then(|| {
            format!(
                "[times] in node.toml differs between this node and {}; write the same on every node, and restart one \
                 at a time, each when the status says that a node may fail",
                others.join(" and ")
            )
        })
    }

    /// Names the nodes that a load balancer does not check. Only for clusters of `quorate setup`: elsewhere, each node
    /// may have a separate checker, such as a kubelet.
    pub(super) fn unbalanced(&self, view: &View, nodes: &[NodeReport]) -> Vec<String> {
        let nodes = nodes.iter().filter(|node| node.votes && node.role != "unknown" && self.config.baker.is_some());
        let notes: Vec<_> = nodes.filter_map(|node| Some((&*node.name, self.note_of(view, node.id)?.checks))).collect();
        let clients = notes.iter().flat_map(|(_, checks)| checks);
        let balancers: BTreeMap<_, _> = clients.filter(|(_, count)| **count >= CHECKS_MIN).collect();
        let warnings = balancers.into_keys().filter_map(|balancer| {
            let unknown = notes.iter().filter(|(_, checks)| !checks.contains_key(balancer)).map(|(name, _)| *name).collect::<Vec<_>>().join(" and ");
            let update = crate::ops::load_balancers::update(&self.config).join(" && ");
            (!unknown.is_empty()).then(|| {
                format!("the load balancer {balancer} does not know {unknown}, so your baker stops if the other nodes fail; there, run `{update}`")
            })
        });
        warnings.collect()
    }
}

/// Puts this node's note into its hellos, and stores the names in those of the others. Runs until it is aborted.
pub(crate) async fn share_notes(admin: Arc<Admin>) {
    loop {
        let own = serde_json::to_vec(&admin.own_note()).unwrap_or_default();
        admin.cluster.add_to_hellos(TAG, own);
        let view = admin.cluster.view().borrow().clone();
        let names = view.members.iter().filter_map(|(id, member)| {
            let name = admin.name_of(&view, *id, member.fingerprint);
            (name != format!("n{id}")).then_some((member.fingerprint, name))
        });
        let names: BTreeMap<_, _> = names.collect();
        if !view.members.is_empty() && std::mem::replace(&mut admin.notes.lock().names, names.clone()) != names {
            let stored = store(&admin.config.data_dir.join(FILE), &names);
            stored.unwrap_or_else(|error| tracing::warn!(%error, "cannot store the names of the nodes"));
        }
        sleep(admin.times.hello_interval).await;
    }
}
