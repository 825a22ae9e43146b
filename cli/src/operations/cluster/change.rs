//! Changes which nodes belong to the cluster.
//!
//! The command commits what the cluster should look like, and the leader does the rest. This
//! process only shows the progress, so ending it changes nothing, and the same command can be run
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use node::cluster::MemberSpec;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::ops::load_balancers;
use rules::command::OperatorCommand;
use rules::member::Fingerprint;
use rules::state::NodeStatus;
use status::words::and;
use status::{NodeReport, Silence, Status, unknown_to};
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::local::{AdminClient, with_node};
use crate::operations::key::check;
use crate::operations::status::settled;
use crate::ui::{Prompt, output};

/// How long the command waits for the next step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which it asks the node for its status.
const INTERVAL: Duration = Duration::from_millis(200);

/// Adds and removes nodes, and shows the progress until the change is complete.
pub(crate) fn run(
    file: &Path,
    join: Vec<MemberSpec>,
    leave: &[String],
    prompt: Prompt,
) -> Result<()> {
    let config = Config::load(file)?;
    with_node(file, async |node| {
        let status = node.status().await?;
        let leave = leave.iter().map(|text| {
            status
                .find(text)
                .map_err(|what| ExitError::new(Exit::Config, what))
        });
        let leave: BTreeSet<u64> = leave.collect::<Result<_, _>>()?;
        check_responding(&status, &leave)?;
        confirm_stranding(&status, &leave, prompt)?;
        for old in status.nodes.iter().filter(|node| leave.contains(&node.id)) {
            if responds(&status, old) && old.status < NodeStatus::Leaving {
                let question = format!("Node {} is running. Remove it permanently?", old.id);
                prompt.confirm(&question)?;
            }
        }
        let command = OperatorCommand::ChangeNodes {
            join: join.iter().map(MemberSpec::member).collect(),
            leave: leave.clone(),
        };
        node.propose(command).await?;
        let status = PendingChange::new(&join, &leave, &status)
            .watch(&node)
            .await?;
        conclude(&node, &config, status).await
    })
}

pub(crate) fn show_connect(config: &Config, purpose: &str) {
    if config.signer.tls.is_none() {
        output::line(&format!(
            "{purpose}, run on its machine: {}",
            config.connect_command()
        ));
    }
}

/// Prints what is still to do after a change. `status` is the last one.
async fn conclude(node: &AdminClient, config: &Config, status: Status) -> Result<()> {
    load_balancers::lines(config, &status.hosts())
        .iter()
        .for_each(|line| output::line(line));
    show_connect(
        config,
        "if your baker's load balancer doesn't follow within a minute",
    );
    let own = status.nodes.iter().find(|node| status.me == Some(node.id));
    if own.is_none_or(|own| !own.votes) {
        output::line("this node was removed and has stopped");
        return Ok(());
    }
    check::print_missing(node, &check::enabled_keys(node).await?).await;
    let status = settled(node).await?;
    status
        .not_baking
        .iter()
        .chain([&status.summary()])
        .for_each(|text| output::line(text));
    Ok(())
}

/// Asks before removing every running node that some baker host knows, and warns if a host won't be able to follow.
pub(crate) fn confirm_stranding(
    status: &Status,
    leave: &BTreeSet<u64>,
    prompt: Prompt,
) -> Result<()> {
    // A repeated command was confirmed the first time.
    if !status
        .nodes
        .iter()
        .any(|node| leave.contains(&node.id) && node.status < NodeStatus::Leaving)
    {
        return Ok(());
    }

    let stranded = status.load_balancers.iter().filter(|(_, known)| {
        known.is_subset(leave) && (known.len() > 1 || !has_local_probes(status))
    });
    let hosts = and(stranded.map(|(host, _)| host));
    if !hosts.is_empty() {
        let warning = format!(
            "this removes the last node that the load balancer on {hosts} knows.\n\
             A baker there gets no signatures until you run `quorate connect ADDRESS` on that host."
        );
        return prompt.confirm_despite(&[warning], "Continue anyway?");
    }

    let voters = Vec::from_iter(status.nodes.iter().filter(|node| node.votes));
    if voters
        .iter()
        .filter(|node| !leave.contains(&node.id))
        .count()
        <= voters.len() / 2
    {
        output::note(
            "Too few nodes remain to vouch for the new ones, so run `quorate connect ADDRESS` on each baker host afterward.",
        );
    }
    Ok(())
}

/// Returns whether each running node has a health checker of its own, such as a kubelet.
fn has_local_probes(status: &Status) -> bool {
    let running = Vec::from_iter(status.nodes.iter().filter(|node| responds(status, node)));
    let has_probe = |node: &&NodeReport| {
        status
            .load_balancers
            .values()
            .any(|known| known.iter().eq([&node.id]))
    };
    running.len() > 1 && running.iter().all(has_probe)
}

fn responds(status: &Status, node: &NodeReport) -> bool {
    status.me == Some(node.id) || node.answers()
}

/// Checks that every voter that stays responds. With one missing, the cluster could lose its
/// majority in the middle of the change.
pub(crate) fn check_responding(status: &Status, leave: &BTreeSet<u64>) -> Result<()> {
    let voters: Vec<_> = status.nodes.iter().filter(|node| node.votes).collect();
    let missing = voters.iter().filter(|node| !responds(status, node));
    let missing: Vec<_> = missing.collect();
    if status.may_fail.is_none() && status.me.is_some() {
        let (here, all) = (voters.len().saturating_sub(missing.len()), voters.len());
        return Err(ExitError::failed(format!(
            "only {here} of {all} nodes respond, and a change needs a majority; start the others, or \
             run `quorate check` to find the cause. If they are lost permanently, see `quorate cluster recover --help`"
        )));
    }
    let staying =
        |node: &&&&NodeReport| node.status == NodeStatus::Voter && !leave.contains(&node.id);
    match missing.iter().find(staying) {
        None => Ok(()),
        Some(node) => Err(ExitError::failed(format!(
            "node {} does not respond and would remain in the cluster; start it, or replace it in the \
             same command",
            node.id
        ))),
    }
}

/// Returns whether a node has reported for each key whether it can sign with it.
fn reported_keys(status: &Status, node: &NodeReport) -> bool {
    let mut nodes = status.nodes.iter();
    nodes.all(|other| other.can_sign.len() <= node.can_sign.len())
}

/// A change in progress.
struct PendingChange {
    /// The fingerprints of the new nodes.
    join: BTreeSet<Fingerprint>,
    /// The old nodes and their addresses.
    leave: BTreeMap<u64, String>,
    /// What was printed.
    printed: BTreeSet<String>,
}

impl PendingChange {
    fn new(join: &[MemberSpec], leave: &BTreeSet<u64>, status: &Status) -> Self {
        let address = |id: &u64| {
            let node = status.nodes.iter().find(|node| node.id == *id);
            node.map_or_else(
                || "removed before".to_owned(),
                |node| node.address.to_string(),
            )
        };
        let leave = leave.iter().map(|id| (*id, address(id)));
        Self {
            join: join.iter().map(|spec| spec.member().fingerprint).collect(),
            leave: leave.collect(),
            printed: BTreeSet::new(),
        }
    }

    /// Prints each step as soon as it is complete. Returns the last status.
    async fn watch(mut self, node: &AdminClient) -> Result<Status> {
        let mut last_step = Instant::now();
        // The last status, if this node leaves and no longer votes.
        let mut left = None;
        loop {
            let status = match (node.status().await, left.take()) {
                (Ok(status), _) => status,
                (Err(_stopped), Some(last)) => return Ok(last),
                (Err(error), None) => return Err(error),
            };
            for line in self.steps(&status) {
                if self.printed.insert(line.clone()) {
                    output::line(&line);
                    last_step = Instant::now();
                }
            }
            if self.is_complete(&status) {
                return Ok(status);
            }
            if last_step.elapsed() > STEP_TIMEOUT {
                // Too few of the nodes that stay may have a share.
                let reports = node.keys().await?.keys.into_iter();
                let shared = reports.filter(|key| key.shared.is_some() && key.enrolled.is_some());
                let shared: Vec<_> = shared.map(|key| key.public_key_hash).collect();
                check::print_missing(node, &shared).await;
                return Err(ExitError::failed(self.waits_for(&status)));
            }
            let own = status.nodes.iter().find(|node| status.me == Some(node.id));
            if own.is_some_and(|own| self.leave.contains_key(&own.id) && !own.votes) {
                left = Some(status);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Returns the new nodes that the node knows already.
    fn joining<'a>(&self, status: &'a Status) -> Vec<&'a NodeReport> {
        let nodes = status.nodes.iter();
        nodes
            .filter(|node| self.join.contains(&node.fingerprint))
            .collect()
    }

    fn is_complete(&self, status: &Status) -> bool {
        let mut joined = self.joining(status);
        joined.retain(|node| node.status == NodeStatus::Voter && reported_keys(status, node));
        let mut nodes = status.nodes.iter();
        joined.len() == self.join.len() && !nodes.any(|node| self.leave.contains_key(&node.id))
    }

    /// Returns a line for each completed step.
    fn steps(&self, status: &Status) -> Vec<String> {
        let mut lines = Vec::new();
        for node in self.joining(status) {
            let id = node.id;
            lines.push(format!("node {id} ({}) was added", node.address));
            if node.status != NodeStatus::Voter {
                continue;
            }
            lines.push(format!("node {id} has a copy of the log, and votes"));
            if node.votes_only {
                lines.push(format!("node {id} has no keystore, so it only votes"));
            } else if reported_keys(status, node) {
                let keys = node.can_sign.len();
                let usable = node.can_sign.values().filter(|can_sign| **can_sign).count();
                lines.push(format!("node {id} can sign with {usable} of {keys} keys"));
            }
        }
        for (id, address) in &self.leave {
            if !status.nodes.iter().any(|node| node.id == *id) {
                lines.push(format!(
                    "node {id} ({address}) was removed permanently; if it comes back, its disk is \
                     refused"
                ));
            }
        }
        lines
    }

    /// Says what the change waits for.
    fn waits_for(&self, status: &Status) -> String {
        let joining = self.joining(status);
        let silent = joining.iter().find(|node| !responds(status, node));
        if let Some(node) = silent.filter(|node| node.silence == Some(Silence::Stranger)) {
            return format!(
                "node {} does not know this cluster. {}",
                node.id,
                unknown_to(status, node)
            );
        }
        if let Some(node) = silent {
            let reason = node.error.as_deref().unwrap_or("no connection yet");
            return format!(
                "node {} does not respond at {} ({reason}); the cluster continues automatically when it \
                 does. If it never will, replace it: `quorate cluster replace {} MEMBER`",
                node.id, node.address, node.id
            );
        }
        let can_sign = |node: &NodeReport, key| node.can_sign.get(key) == Some(&true);
        let (leaving, staying): (Vec<_>, Vec<_>) = status
            .nodes
            .iter()
            .partition(|node| node.status == NodeStatus::Leaving);
        for node in leaving {
            let mut keys = node.can_sign.keys().filter(|key| can_sign(node, key));
            if let Some(key) = keys.find(|key| !staying.iter().any(|node| can_sign(node, key))) {
                return format!(
                    "only node {} has the secret key of {key}; import it on the new node, or run `quorate \
                     key disable {key}`. Then the cluster continues automatically",
                    node.id
                );
            }
        }
        "the change is not complete yet; the cluster continues automatically. See the log of the \
         leader, and `quorate cluster status`"
            .to_owned()
    }
}
