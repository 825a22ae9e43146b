//! The texts of `quorate status` and `quorate cluster status`.

use std::time::Duration;

use rules::member::Power;
use rules::state::NodeStatus;

use crate::words::duration;
use crate::{Code, Cost, NodeReport, Role, Status, numbered};

impl Status {
    /// Returns the text of `quorate status`.
    pub fn node_screen(&self) -> String {
        let warnings = self
            .problems()
            .into_iter()
            .filter(|it| it.cost <= Cost::Later && it.code != Code::NoCluster);
        let lines = self
            .own_lines()
            .into_iter()
            .chain(warnings.map(|problem| format!("warning: {problem}")));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Returns the text of `quorate cluster status`.
    pub fn cluster_screen(&self) -> String {
        if self.me.is_none() {
            return self.node_screen();
        }
        // A node of 0.1.0 that still runs has no headline.
        let mut lines =
            Vec::from_iter((!self.signing.title.is_empty()).then(|| self.signing.to_string()));
        lines.extend(self.own_lines().into_iter().chain(table(&self.nodes)));
        lines.extend(
            self.keys
                .iter()
                .map(|key| format!("{}  {}", key.key, key.text)),
        );
        lines.extend(
            (!self.unsigned.is_empty()).then(|| "requests that were not signed:".to_owned()),
        );
        lines.extend(self.unsigned.iter().map(|request| format!("  {request}")));
        lines.extend(
            self.backup_age_s
                .map(|age_s| format!("last backup: {} ago", duration(age_s))),
        );
        format!(
            "{}\n\n{}{}",
            lines.join("\n"),
            numbered(&self.problems()),
            self.summary()
        )
    }

    fn own_lines(&self) -> Vec<String> {
        let (member, version) = (format!("member: {}", self.member), &self.version);
        let Some(me) = self.me else {
            let next = match self.joining {
                true => {
                    "next: `quorate cluster replace` or `add` with this line, on a node of the cluster"
                }
                false if !self.rivals.is_empty() => "next: see the warning",
                false => {
                    "next: `quorate setup`, or by hand `quorate cluster bootstrap` with the member lines of all nodes"
                }
            };
            return vec![
                format!("not in a cluster yet, quorate {version}"),
                member,
                next.to_owned(),
            ];
        };
        let leader = match self.leader {
            Some(leader) if leader == me => "this node".to_owned(),
            Some(leader) => format!("node {leader}"),
            None => "none".to_owned(),
        };
        let node = format!(
            "node {me} of cluster {}, quorate {version}",
            self.cluster_id.as_deref().unwrap_or("?")
        );
        let fsync = self
            .fsync_us
            .map(|us| format!("last fsync: {:.1?}", Duration::from_micros(us)));
        [
            node,
            member,
            format!("leader: {leader}, term {}", self.term),
        ]
        .into_iter()
        .chain(fsync)
        .collect()
    }
}

fn table(nodes: &[NodeReport]) -> Vec<String> {
    let head = [
        "node",
        "address",
        "role",
        "applied",
        "starts",
        "last hello",
        "keys",
        "version",
        "log format",
        "name",
        "",
    ];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(nodes.iter().map(row));
    let mut widths = [0; 11];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &[String; 11]| {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn row(node: &NodeReport) -> [String; 11] {
    let number =
        |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    let role = match node.role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Unknown => "unknown",
    };
    let formats: Vec<String> = node.formats.iter().map(ToString::to_string).collect();
    let mut notes = Vec::new();
    match node.status {
        NodeStatus::Joining => notes.push("joining".to_owned()),
        NodeStatus::Leaving => notes.push("leaving".to_owned()),
        NodeStatus::Voter | NodeStatus::Removed => {}
    }
    notes.extend(node.draining.then(|| "shutting down".to_owned()));
    notes.extend(match node.power {
        Power::Battery => Some("on battery".to_owned()),
        Power::LowBattery => Some("battery almost empty".to_owned()),
        Power::Mains | Power::Unknown => None,
    });
    let untrusted = node.untrusted_because.as_ref();
    notes.extend(untrusted.map(|why| format!("not trusted: {why}")));
    [
        node.id.to_string(),
        node.address.to_string(),
        role.to_owned(),
        number(node.applied),
        number(node.boot),
        node.hello_ms
            .map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms ago")),
        node.keys(),
        node.version
            .as_deref()
            .map(str::to_owned)
            .unwrap_or_else(|| "-".to_owned()),
        formats.join(","),
        node.name.clone(),
        notes.join(", "),
    ]
}
