//! Adds, removes and replaces nodes.
//!
//! The command commits the desired membership, and the leader does the rest. After that, this
//! process only reports progress, so it is safe to interrupt it or to run the command again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use node::cluster::MemberSpec;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::ops::load_balancers;
use rules::NodeId;
use rules::command::OperatorCommand;
use rules::member::Fingerprint;
use rules::state::NodeStatus;
use status::{NodeReport, Status, UnreachableReason, unknown_members_fix};
use tezos::PublicKeyHash;
use tokio::time::{Instant, sleep};

use super::checks::{check_responding, confirm_stranding};
use super::{find_node, is_reachable};
use crate::Result;
use crate::local::{AdminClient, with_node};
use crate::operations::key::check;
use crate::operations::next_steps::fault_tolerance;
use crate::operations::status::wait_for_settled_status;
use crate::ui::{Progress, Prompt, Style, Text, output};

/// How long to keep watching a change that makes no progress.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds and removes nodes, and shows the progress until the change is complete.
pub(crate) fn run(
    file: &Path,
    join: &[MemberSpec],
    leave: &[String],
    prompt: Prompt,
) -> Result<()> {
    let config = Config::load(file)?;
    with_node(file, async |node| {
        let status = node.status().await?;
        let leave = leave
            .iter()
            .map(|name| status.resolve_node_id(name))
            .collect::<Result<BTreeSet<_>, _>>()
            .map_err(|error| ExitError::new(Exit::Config, error))?;

        check_responding(&status, &leave)?;
        confirm_stranding(&status, &leave, prompt)?;
        for old in status.nodes.iter().filter(|node| leave.contains(&node.id)) {
            // A node that is already leaving needs no second confirmation.
            if is_reachable(&status, old) && old.status < NodeStatus::Leaving {
                prompt.confirm(&format!(
                    "{} is running. Remove it permanently?",
                    describe(old)
                ))?;
            }
        }

        let _progress = Progress::start("Updating the cluster");
        let change = PendingChange::new(join, &leave, &status);
        let join = join.iter().map(MemberSpec::member).collect();
        node.propose(OperatorCommand::ChangeNodes { join, leave })
            .await?;

        let final_status = change.watch(&node).await?;
        show_next_steps(&node, &config, &final_status).await
    })
}

/// Prints the command for the baker host, which applies only to clusters that use plain HTTP.
pub(crate) fn show_connect(config: &Config, purpose: &str) {
    if config.signer.tls.is_none() {
        output::print(
            &Text::plain(format!("{purpose}, run on the baker host: "))
                .then(Style::Command, config.connect_command()),
        );
    }
}

async fn show_next_steps(node: &AdminClient, config: &Config, status: &Status) -> Result<()> {
    for line in load_balancers::update_instructions(config, &status.hosts()) {
        output::line(&line);
    }
    show_connect(
        config,
        "If your baker's load balancer doesn't follow within a minute",
    );

    if local_node(status).is_none_or(|local| !local.votes) {
        output::line("This node was removed and has stopped.");
        return Ok(());
    }

    check::report_readiness(node, &check::enabled_keys(node).await?).await;
    let status = wait_for_settled_status(node).await?;
    if let Some(problem) = &status.not_baking {
        output::print(&Text::plain(problem));
    }
    output::print(&fault_tolerance(&status));
    Ok(())
}

/// A committed change that the leader is carrying out.
struct PendingChange {
    join: BTreeSet<Fingerprint>,
    /// Descriptions of the leaving nodes, saved because they will disappear from the status.
    leave: BTreeMap<NodeId, String>,
}

/// A milestone for one node.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Step {
    Added,
    Voting,
    VotingOnly,
    HasKeys { usable: usize, total: usize },
    Removed,
}

impl PendingChange {
    fn new(join: &[MemberSpec], leave: &BTreeSet<NodeId>, status: &Status) -> Self {
        let leave = leave.iter().map(|&id| match find_node(status, id) {
            Some(node) => (id, describe(node)),
            None => (id, format!("Node {id}")),
        });
        Self {
            join: join.iter().map(|spec| spec.member().fingerprint).collect(),
            leave: leave.collect(),
        }
    }

    /// Prints each step as soon as it is complete, and returns the final status.
    async fn watch(&self, node: &AdminClient) -> Result<Status> {
        let mut printed = BTreeSet::new();
        let mut last_step_at = Instant::now();
        let mut status = node.status().await?;

        loop {
            for step in self.completed_steps(&status) {
                if !printed.contains(&step) {
                    self.print_step(&status, &step);
                    printed.insert(step);
                    last_step_at = Instant::now();
                }
            }

            if self.is_complete(&status) {
                return Ok(status);
            }
            if last_step_at.elapsed() > STEP_TIMEOUT {
                print_missing_shares(node).await?;
                return Err(ExitError::failed(self.diagnose_stall(&status)));
            }

            sleep(POLL_INTERVAL).await;
            status = match node.status().await {
                Ok(status) => status,
                // A removed node exits, so losing the connection is the expected ending.
                Err(_) if self.has_demoted_local_node(&status) => return Ok(status),
                Err(error) => return Err(error),
            };
        }
    }

    fn has_demoted_local_node(&self, status: &Status) -> bool {
        local_node(status).is_some_and(|local| self.leave.contains_key(&local.id) && !local.votes)
    }

    /// Returns the new nodes that already appear in the status.
    fn joining<'a>(&self, status: &'a Status) -> impl Iterator<Item = &'a NodeReport> {
        status
            .nodes
            .iter()
            .filter(|node| self.join.contains(&node.fingerprint))
    }

    fn is_complete(&self, status: &Status) -> bool {
        let joined = self
            .joining(status)
            .filter(|node| node.status == NodeStatus::Voter && has_reported_keys(status, node))
            .count();
        let all_have_left = self.leave.keys().all(|id| find_node(status, *id).is_none());
        joined == self.join.len() && all_have_left
    }

    /// Returns the steps by node ID, because a new node's name is unknown until it connects.
    fn completed_steps(&self, status: &Status) -> Vec<(NodeId, Step)> {
        let mut steps = Vec::new();
        for node in self.joining(status) {
            steps.push((node.id, Step::Added));
            if node.status != NodeStatus::Voter {
                continue;
            }

            steps.push((node.id, Step::Voting));
            if node.votes_only {
                steps.push((node.id, Step::VotingOnly));
            } else if has_reported_keys(status, node) {
                let total = node.can_sign.len();
                let usable = node.can_sign.values().filter(|can_sign| **can_sign).count();
                steps.push((node.id, Step::HasKeys { usable, total }));
            }
        }

        for &id in self.leave.keys() {
            if find_node(status, id).is_none() {
                steps.push((id, Step::Removed));
            }
        }
        steps
    }

    fn print_step(&self, status: &Status, (id, step): &(NodeId, Step)) {
        let node = match find_node(status, *id) {
            Some(node) if *step == Step::Added => format!("Node {id} ({})", node.address),
            Some(node) => node.name.clone(),
            None => self.leave.get(id).cloned().unwrap_or_default(),
        };

        output::print(&Text::plain(match step {
            Step::Added => format!("{node} was added."),
            Step::Voting => format!("{node} has caught up and is now a voter."),
            Step::VotingOnly => format!("{node} has no keystore, so it only votes."),
            Step::HasKeys { usable, total } => {
                format!("{node} can sign with {usable} of {total} keys.")
            }
            Step::Removed => format!("{node} was removed permanently and cannot rejoin."),
        }));
    }

    fn diagnose_stall(&self, status: &Status) -> String {
        if let Some(node) = self
            .joining(status)
            .find(|node| !is_reachable(status, node))
        {
            return diagnose_unreachable(status, node);
        }

        let (leaving, remaining): (Vec<_>, Vec<_>) = status
            .nodes
            .iter()
            .partition(|node| node.status == NodeStatus::Leaving);
        for node in leaving {
            for key in node.can_sign.keys() {
                if can_sign(node, key) && !remaining.iter().any(|other| can_sign(other, key)) {
                    return format!(
                        "only {} has the secret key of {key}; import it on the new node, or run \
                         `quorate key disable {key}`. The change will then resume automatically",
                        node.name
                    );
                }
            }
        }

        "the change is not complete yet, and will continue in the background. See `quorate status` \
         and the leader's log"
            .to_owned()
    }
}

fn diagnose_unreachable(status: &Status, node: &NodeReport) -> String {
    let description = describe(node);
    if node.unreachable_reason == Some(UnreachableReason::Stranger) {
        return format!(
            "{description} does not know this cluster. {}",
            unknown_members_fix(status, node)
        );
    }

    let reason = node.error.as_deref().unwrap_or("no connection yet");
    format!(
        "{description} is unreachable: {reason}. The change will resume once it responds. If it \
         has failed permanently, run `quorate cluster replace {} MEMBER`",
        node.id
    )
}

/// A change also stalls while too few of the remaining nodes have a share of a threshold key.
async fn print_missing_shares(node: &AdminClient) -> Result<()> {
    let reports = node.keys().await?;
    let threshold_keys: Vec<_> = reports
        .keys
        .iter()
        .filter(|key| key.shared.is_some() && key.enrolled.is_some())
        .map(|key| key.public_key_hash)
        .collect();
    check::report_readiness(node, &threshold_keys).await;
    Ok(())
}

/// Includes the ID, because a replacement can have the same name and address as the old node.
fn describe(node: &NodeReport) -> String {
    format!(
        "{} (node {} at {})",
        node.name,
        node.id,
        node.address.without_default_port()
    )
}

fn local_node(status: &Status) -> Option<&NodeReport> {
    find_node(status, status.me?)
}

fn can_sign(node: &NodeReport, key: &PublicKeyHash) -> bool {
    node.can_sign.get(key) == Some(&true)
}

/// Returns whether a node has reported on as many keys as any of its peers.
fn has_reported_keys(status: &Status, node: &NodeReport) -> bool {
    status
        .nodes
        .iter()
        .all(|other| other.can_sign.len() <= node.can_sign.len())
}
