//! The model behind both the status page and `quorate status`.
//!
//! It decides what is shown, which leaves only the layout to the two renderers. Nodes serve it as
//! JSON at `GET /overview`, possibly to another version, so any new field needs a default.

mod keys;
mod nodes;

use serde::{Deserialize, Serialize};

pub(crate) use self::keys::{KeyRow, LevelHistory, LevelOutcome};
pub(crate) use self::nodes::{BakerRow, Link, NodeRow};
use crate::phrasing::duration;
use crate::{Code, Headline, NodeReport, Outlook, Problem, Severity, SigningLatency, Status};

/// Everything that the status page shows.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Overview {
    pub headline: Headline,
    /// `None` until the node is in a cluster.
    pub(crate) fault_tolerance: Option<FaultTolerance>,
    pub problems: Vec<Problem>,
    /// Whether nodes are still reporting in, so that the status may soon improve.
    pub settling: bool,
    /// Whether the node is cut off, behind, starting or stopping, so that its peers know better. Versions
    /// before 0.13.0 may omit this.
    #[serde(default)]
    pub is_partial: bool,
    pub(crate) keys: Vec<KeyRow>,
    pub(crate) omitted_keys: usize,
    pub(crate) nodes: Vec<NodeRow>,
    pub(crate) links: Vec<Link>,
    pub(crate) bakers: Vec<BakerRow>,
    pub(crate) latency: Option<String>,
    /// Descriptions of recently refused or failed requests.
    pub(crate) unsigned: Vec<String>,
    pub(crate) footer: String,
    pub(crate) page_url: Option<String>,
    pub(crate) internals: Option<Internals>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct FaultTolerance {
    pub(crate) outlook: Outlook,
    pub(crate) text: String,
}

/// Raft details, which aren't on the status page and are only available over the admin socket.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Internals {
    pub(crate) member: String,
    pub(crate) cluster_id: Option<String>,
    pub(crate) term: u64,
    pub(crate) log_format: Option<u16>,
    pub(crate) nodes: Vec<NodeReport>,
}

impl Overview {
    /// Builds the public overview, which reveals no more than the status page.
    pub fn new(status: &Status) -> Self {
        let keys = keys::rows(status);
        let mut problems = status.problems();
        problems.sort_by_key(Problem::display_severity);

        Self {
            headline: status.signing.clone(),
            fault_tolerance: fault_tolerance(status),
            problems,
            settling: status.settling,
            is_partial: is_partial(status),
            omitted_keys: status.keys.len().saturating_sub(keys.len()),
            keys,
            nodes: status.nodes.iter().map(NodeRow::new).collect(),
            links: nodes::links(&status.nodes),
            bakers: nodes::bakers(status),
            latency: latency(status),
            unsigned: status
                .unexpected_rejections()
                .map(|request| request.to_string())
                .collect(),
            footer: footer(status),
            page_url: None,
            internals: None,
        }
    }

    /// Builds the overview for the admin socket, which adds the page's URL and Raft internals.
    ///
    /// This also accepts a status that was decoded from a node's JSON. The result then lacks the
    /// details that JSON omits, such as the level histories.
    pub fn for_admin(status: &Status) -> Self {
        let internals = Internals {
            member: status.member.clone(),
            cluster_id: status.cluster_id.clone(),
            term: status.term,
            log_format: status.log_format,
            nodes: status.nodes.clone(),
        };
        Self {
            page_url: status.page_url.clone(),
            internals: Some(internals),
            ..Self::new(status)
        }
    }

    /// Adapts an overview that was fetched from the node at `page_url` for display on a baker host.
    ///
    /// **Invariant:** the baker host never shows a node's fixes or their commands, because that
    /// node could be compromised. Quoted replies are dropped too. The headline, diagnoses, key
    /// summaries and footer remain the node's own text.
    #[must_use]
    pub fn for_baker_host(mut self, page_url: String) -> Self {
        for problem in &mut self.problems {
            let is_local = matches!(
                problem.code,
                Code::BakerSilent
                    | Code::BakerBehind
                    | Code::BakerNotReady
                    | Code::Balancer
                    | Code::NotAsked
            );
            let fix = if problem.code == Code::Migrating {
                "Keep your current signer running. `quorate status` on a node shows the next step."
            } else if is_local {
                "Run `quorate check` on each baker host to find the cause."
            } else {
                "Run `quorate status` on a node to see the fix."
            };
            problem.fix = fix.to_owned();
            problem.commands.clear();
        }

        // The node's headline would be about "this node", which means nothing on a baker host.
        if self.is_partial && !self.is_stake_at_risk() {
            self.headline.title = "no reachable node is ready to sign".to_owned();
        }

        self.unsigned.clear();
        self.internals = None;
        self.page_url = Some(page_url);
        self
    }

    /// Returns whether any problem could lead to slashing.
    pub fn is_stake_at_risk(&self) -> bool {
        self.problems
            .iter()
            .any(|problem| problem.severity == Severity::Stake)
    }

    /// Adds a problem that the node can't see, and adjusts the headline.
    pub fn add_problem(&mut self, problem: Problem) {
        self.headline.include(&problem);
        self.problems.push(problem);
        self.problems.sort_by_key(Problem::display_severity);
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.headline.explanation(self.problems.first())
    }
}

/// Returns how a problem should look, and a label that says the same without color.
pub(crate) fn severity(problem: &Problem) -> (Option<Outlook>, &'static str) {
    match problem.display_severity() {
        Severity::Stake => (Some(Outlook::Bad), "slashing risk"),
        Severity::Now
            if matches!(
                problem.code,
                Code::NoCluster | Code::Starting | Code::Stopping
            ) =>
        {
            (Some(Outlook::Warning), "not ready")
        }
        Severity::Now => (Some(Outlook::Bad), "urgent"),
        Severity::Soon => (Some(Outlook::Warning), "fix soon"),
        Severity::Later => (Some(Outlook::Warning), "warning"),
        Severity::Little | Severity::Nothing => (None, "note"),
    }
}

fn is_partial(status: &Status) -> bool {
    let is_out_of_service = status.problems().iter().any(|problem| {
        matches!(
            problem.code,
            Code::Removed | Code::Starting | Code::Stopping
        )
    });
    is_out_of_service || !status.has_leader() || status.is_stale()
}

fn fault_tolerance(status: &Status) -> Option<FaultTolerance> {
    // A node has no ID until it is in a cluster.
    status.me?;
    if status.settling {
        return Some(FaultTolerance {
            outlook: Outlook::Warning,
            text: "Fault tolerance: unknown until all nodes have reported.".to_owned(),
        });
    }

    // `None` means that there is no quorum.
    let outlook = match status.fault_tolerance {
        None => Outlook::Bad,
        Some(0) => Outlook::Warning,
        Some(_) => Outlook::Good,
    };
    Some(FaultTolerance {
        outlook,
        text: status.fault_tolerance_summary(),
    })
}

fn latency(status: &Status) -> Option<String> {
    let latency = status
        .nodes
        .iter()
        .map(|node| node.facts.diagnostics.signing_latency)
        .fold(SigningLatency::default(), SigningLatency::merge);
    let average = nodes::milliseconds(latency.total_us.checked_div(latency.signed)?);
    let slowest = nodes::milliseconds(latency.slowest_us);

    Some(format!(
        "Signed in the last hour: {}. Latency: {average} average, {slowest} maximum.",
        latency.signed
    ))
}

fn footer(status: &Status) -> String {
    let mut footer = format!(
        "Seen from {} (Quorate {}).",
        status.own_name(),
        status.version
    );
    for (address, name) in status.baker_hosts() {
        footer.push_str(&format!(" Baker host: {name} ({address})."));
    }
    if let Some(host) = &status.monitoring_ping_host {
        footer.push_str(&format!(" Monitoring pings go to {host}."));
    }
    if let Some(age_s) = status.backup_age_s {
        footer.push_str(&format!(" Last backup {} ago.", duration(age_s)));
    }
    footer
}
