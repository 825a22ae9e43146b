//! The plain output of `quorate cluster status`.
//!
//! Unlike the overview, it lists every key and never wraps a line, so it works well with `grep`.
//!
//! A node's *member string* is its `address#fingerprint`, by which it is added to a cluster.

use rules::health::Power;
use rules::state::NodeStatus;

use crate::overview::NodeRow;
use crate::phrasing::{capitalize, duration};
use crate::text::{Table, Text};
use crate::{Code, KeyCycleStats, NodeReport, Status, numbered_list};

impl Status {
    /// Describes the cluster. The last line is always its fault tolerance.
    pub fn cluster_screen(&self) -> String {
        if self.me.is_none() {
            return self.node_screen();
        }

        let mut sections = vec![vec![capitalize(&self.signing.to_string())]];

        let mut table = Table::default();
        table.row(["NODE", "ID", "ADDRESS", "STATE", "KEYS", "VERSION", ""].map(Text::plain));
        for node in &self.nodes {
            table.row(node_row(node));
        }
        sections.push(table.render().lines().map(str::to_owned).collect());
        for group in self.group_by_baker(Vec::from_iter(&self.keys), |key| key.key) {
            let keys = group
                .keys
                .iter()
                .map(|key| format!("{}  {}{}", key.key, self.use_of(key), key.text));
            sections.push(group.heading.into_iter().chain(keys).collect());
        }

        let mut rejected: Vec<_> = self
            .unexpected_rejections()
            .map(|request| format!("  {request}"))
            .collect();
        if !rejected.is_empty() {
            rejected.insert(0, "requests that were not signed:".to_owned());
            sections.push(rejected);
        }
        sections.push(self.own_lines());

        let mut screen = String::new();
        for lines in sections.iter().filter(|lines| !lines.is_empty()) {
            screen.push_str(&lines.join("\n"));
            screen.push_str("\n\n");
        }
        format!(
            "{screen}{}{}",
            numbered_list(&self.problems()),
            self.fault_tolerance_summary()
        )
    }

    /// Says what a key is for, which is only in doubt among several bakers.
    fn use_of(&self, stats: &KeyCycleStats) -> String {
        let Some(key) = self.key(stats.key).filter(|_| self.has_several_bakers()) else {
            return String::new();
        };
        let state = (stats.state).map_or_default(|state| format!("{} ", state.name()));
        format!("{state}{} key; ", key.policy.role.name())
    }

    /// Describes only this node, followed by any warnings.
    fn node_screen(&self) -> String {
        let mut lines = self.own_lines();
        for problem in self.problems() {
            // The lines above already cover `NoCluster`.
            if problem.is_warning_or_worse() && problem.code != Code::NoCluster {
                lines.push(format!("warning: {problem}"));
            }
        }
        lines.join("\n")
    }

    fn own_lines(&self) -> Vec<String> {
        // Scripts extract the member string from this line.
        let member = format!("member: {}", self.member);
        let version = &self.version;
        let Some(me) = self.me else {
            return vec![
                format!("not in a cluster yet, quorate {version}"),
                member,
                format!("next: {}", self.how_to_join()),
            ];
        };

        let leader = match self.nodes.iter().find(|node| Some(node.id) == self.leader) {
            Some(leader) if leader.id == me => "this node".to_owned(),
            Some(leader) => format!("{} (node {})", leader.name, leader.id),
            None => "none".to_owned(),
        };
        let cluster = self.cluster_id.as_deref().unwrap_or("?");

        let mut lines = vec![
            format!(
                "{} is node {me} of cluster {cluster}, quorate {version}",
                self.own_name()
            ),
            member,
            format!("leader: {leader}"),
        ];
        if let Some(age_s) = self.backup_age_s {
            lines.push(format!("last backup: {} ago", duration(age_s)));
        }
        lines
    }

    fn how_to_join(&self) -> &'static str {
        if self.joining {
            "`quorate cluster replace` or `add` with this member string, on an existing node"
        } else if !self.rivals.is_empty() {
            "see the warning"
        } else {
            "`quorate setup`, or `quorate cluster bootstrap` with every node's member string"
        }
    }
}

fn node_row(node: &NodeReport) -> Vec<Text> {
    let row = NodeRow::new(node);

    let mut remarks = Vec::new();
    match node.status {
        NodeStatus::Joining => remarks.push("joining"),
        NodeStatus::Leaving => remarks.push("leaving"),
        NodeStatus::Voter | NodeStatus::Removed => {}
    }
    match node.power {
        Power::Battery => remarks.push("on battery"),
        Power::LowBattery => remarks.push("battery almost empty"),
        Power::Mains | Power::Unknown => {}
    }
    remarks.extend(node.untrusted_because.as_deref());
    remarks.retain(|remark| *remark != row.state);

    vec![
        Text::plain(&row.name),
        Text::plain(node.id.to_string()),
        Text::plain(node.address.to_string()),
        Text::plain(row.state_with_downtime()),
        Text::plain(&row.keys),
        Text::plain(node.version.as_deref().unwrap_or("-")),
        Text::plain(remarks.join(", ")),
    ]
}
