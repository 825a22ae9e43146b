//! Reads a running node's view of its cluster from the admin socket.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::machine::{Machine, machines_named_in};

/// One incarnation of a node. Restoring a disk creates a new one with the same fingerprint.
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
    pub(super) cluster: String,
    /// The machine of each member, by its fingerprint.
    pub(super) members: BTreeMap<String, u8>,
    /// The fingerprints of the members that this node can reach, including its own.
    pub(super) reachable: BTreeSet<String>,
    /// The machine of each node of a lost cluster, by its fingerprint.
    pub(super) lost: BTreeMap<String, u8>,
    pub(super) has_quorum: bool,
}

/// Returns the string at a JSON pointer, or an empty string if there is none.
pub(super) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns the array at a JSON pointer, or an empty slice if there is none.
pub(super) fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

pub(super) fn machines_by_fingerprint<'a>(
    nodes: impl IntoIterator<Item = &'a Value>,
) -> BTreeMap<String, u8> {
    nodes
        .into_iter()
        .filter_map(|node| {
            let machine = machines_named_in(text(node, "/address")).next()?;
            Some((text(node, "/fingerprint").to_owned(), machine))
        })
        .collect()
}

/// Returns the policy of the run's only key, if it is enrolled. This can take seconds, because the
/// node first contacts a quorum.
pub(super) fn enrolled(machine: &Machine) -> Option<Value> {
    let (_, keys) = machine.admin_get("/keys")?;
    let mut policies = list(&keys, "/keys")
        .iter()
        .filter_map(|key| key.get("enrolled"));
    policies.find(|policy| !policy.is_null()).cloned()
}

/// Returns the key's first level, or `None` unless the key is enabled.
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
        let is_reachable = |node: &&Value| text(node, "/role") != "unknown";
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
            cluster: status.get("cluster_id")?.as_str()?.to_owned(),
            members: machines_by_fingerprint(nodes),
            reachable: machines_by_fingerprint(nodes.iter().filter(is_reachable))
                .into_keys()
                .collect(),
            lost: machines_by_fingerprint(list(&status, "/old_nodes")),
            has_quorum: voters.clone().filter(is_reachable).count() > voters.count() / 2,
        };

        // If the disk was swapped in the meantime, either incarnation could have responded.
        if machine.state().disk != state.disk {
            return None;
        }
        Some(view)
    }

    /// Returns whether the other node is a member that this one reaches.
    pub(super) fn reaches(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.reachable.contains(&other.node.fingerprint)
    }

    /// Returns the process's uptime according to the kernel, which is accurate even if the test
    /// stalled.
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
