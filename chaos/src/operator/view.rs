//! What a running node says about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::machine::{Machine, machines_named_in};

/// One life of a disk. A restored node is another one, although it has the same key.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Node {
    pub(super) machine: u8,
    pub(super) disk: u32,
    pub(super) fingerprint: String,
}

/// The status of a node that is in a cluster.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) node: Node,
    pub(super) pid: i32,
    pub(super) is_earlier: bool,
    pub(super) cluster: String,
    /// The machine of each member, by its fingerprint.
    pub(super) members: BTreeMap<String, u8>,
    /// The members that it reaches, with itself.
    pub(super) reachable: BTreeSet<String>,
    /// The nodes of lost clusters.
    pub(super) lost: BTreeMap<String, u8>,
    pub(super) has_quorum: bool,
}

/// Returns a string in a JSON value, or an empty one.
pub(super) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns the items of a list in a JSON value.
pub(super) fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// Returns the machine of each of these nodes, by its fingerprint.
pub(super) fn machines_by_fingerprint<'a>(
    nodes: impl IntoIterator<Item = &'a Value>,
) -> BTreeMap<String, u8> {
    let place = |node| {
        Some((
            text(node, "/fingerprint").to_owned(),
            machines_named_in(text(node, "/address")).next()?,
        ))
    };
    nodes.into_iter().filter_map(place).collect()
}

/// Returns the policy of the key, if it is enrolled. A run has only one key. The node first asks a
/// majority, which may take seconds.
pub(super) fn enrolled(machine: &Machine) -> Option<Value> {
    let (_, keys) = machine.admin_get("/keys")?;
    let mut policies = list(&keys, "/keys")
        .iter()
        .filter_map(|key| key.get("enrolled"));
    policies.find(|policy| !policy.is_null()).cloned()
}

/// Returns the first level of the key, if that is enabled.
pub(super) fn first_level(machine: &Machine) -> Option<u32> {
    let key = enrolled(machine).filter(|key| key.get("enabled") == Some(&Value::Bool(true)))?;
    let mut levels = key.pointer("/chains/listed")?.as_object()?.values();
    u32::try_from(levels.next()?.as_u64()?).ok()
}

impl View {
    pub(super) fn of(machine: &Machine) -> Option<Self> {
        let state = machine.state();
        let (pid, status) = machine.admin_get("/status")?;
        let nodes = list(&status, "/nodes");
        let answers = |node: &&Value| text(node, "/role") != "unknown";
        let voters = nodes
            .iter()
            .filter(|node| node.get("votes") == Some(&Value::Bool(true)));
        let view = Self {
            node: Node {
                machine: machine.number,
                disk: state.disk,
                fingerprint: text(&status, "/member").split_once('#')?.1.to_owned(),
            },
            pid: pid.as_raw_pid(),
            is_earlier: state.is_earlier,
            cluster: status.get("cluster_id")?.as_str()?.to_owned(),
            members: machines_by_fingerprint(nodes),
            reachable: machines_by_fingerprint(nodes.iter().filter(answers))
                .into_keys()
                .collect(),
            lost: machines_by_fingerprint(list(&status, "/old_nodes")),
            has_quorum: voters.clone().filter(answers).count() > voters.count() / 2,
        };
        (machine.state().disk == state.disk).then_some(view)
    }

    /// Returns whether the other node is a member that this one reaches.
    pub(super) fn reaches(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.reachable.contains(&other.node.fingerprint)
    }

    /// Returns how long the process has run. The kernel knows that even if this test was stalled.
    pub(super) fn age(&self) -> Option<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid)).ok()?;
        let ticks: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
        let uptime = fs::read_to_string("/proc/uptime").ok()?;
        // Both are in hundredths of a second.
        let now: u64 = uptime.split(' ').next()?.replace('.', "").parse().ok()?;
        Some(Duration::from_millis(
            now.checked_sub(ticks)?.saturating_mul(10),
        ))
    }
}
