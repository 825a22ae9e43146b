//! Checks that a membership change won't cost the cluster its quorum or cut off a baker.
//!
//! `status.load_balancers` maps each host that sends health checks to the running nodes that it
//! knows.

use std::collections::BTreeSet;

use node::exit::ExitError;
use rules::NodeId;
use rules::state::NodeStatus;
use status::Status;
use status::phrasing::join_with_and;

use super::is_reachable;
use crate::Result;
use crate::ui::{Prompt, output};

/// Checks that every remaining voter is reachable. Otherwise, the cluster could lose its quorum in
/// the middle of the change.
pub(crate) fn check_responding(status: &Status, leave: &BTreeSet<NodeId>) -> Result<()> {
    let voters: Vec<_> = status.nodes.iter().filter(|node| node.votes).collect();
    if status.fault_tolerance.is_none() && status.me.is_some() {
        let reachable = voters
            .iter()
            .filter(|node| is_reachable(status, node))
            .count();
        return Err(ExitError::failed(format!(
            "changing the members requires a quorum, but this node can reach only {reachable} of \
             {} nodes. Start the others, or run `quorate check` to find the cause. If they are \
             lost permanently, see `quorate cluster recover --help`",
            voters.len()
        )));
    }

    for node in voters {
        let remains = node.status == NodeStatus::Voter && !leave.contains(&node.id);
        if remains && !is_reachable(status, node) {
            return Err(ExitError::failed(format!(
                "{} is unreachable and would remain in the cluster; start it, or replace it in the \
                 same command",
                node.describe()
            )));
        }
    }
    Ok(())
}

/// Asks before removing every running node that some baker host knows, and warns if the hosts won't
/// be able to follow the change automatically.
pub(crate) fn confirm_stranding(
    status: &Status,
    leave: &BTreeSet<NodeId>,
    prompt: Prompt,
) -> Result<()> {
    // A repeated command was confirmed the first time.
    let starts_removal = status
        .nodes
        .iter()
        .any(|node| leave.contains(&node.id) && node.status < NodeStatus::Leaving);
    if !starts_removal {
        return Ok(());
    }

    let stranded: Vec<_> = status
        .load_balancers
        .iter()
        .filter(|(_, known)| known.is_subset(leave))
        .map(|(host, _)| host)
        .collect();
    if !stranded.is_empty() {
        let warning = format!(
            "this removes the last node that the load balancer on {} knows. A baker there will \
             receive no signatures until you run `quorate connect ADDRESS` on that host.",
            join_with_and(stranded)
        );
        return prompt.confirm_despite(&[warning], "Continue anyway?");
    }

    let voters: Vec<_> = status.nodes.iter().filter(|node| node.votes).collect();
    let remaining = voters
        .iter()
        .filter(|node| !leave.contains(&node.id))
        .count();
    // A baker host follows a change only if a majority of the nodes that it knows vouch for it.
    if remaining <= voters.len() / 2 {
        output::paragraph(
            "Too few nodes remain to vouch for the new ones, so run `quorate connect ADDRESS` on \
             each baker host afterward.",
        );
    }
    Ok(())
}
