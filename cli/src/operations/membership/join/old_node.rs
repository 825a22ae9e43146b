//! Decides whether `quorate join` can retire the node that is already on this machine.
//!
//! Retiring a node sets its data aside permanently, to make room for a new one.
//!
//! There are two checks. `check_can_leave` runs first, and only for a running node that isn't the
//! inviter's peer. `confirm_retiring` runs just before any node is replaced, when the inviter's
//! response shows which nodes its cluster is keeping.
//!
//! Both protect a cluster's ability to sign, so neither protects the quorum of a cluster that has
//! *deferred*: one that has no enabled key left, because it found another signer or a competing
//! cluster with its keys. Such a cluster signs nothing, so taking its node interrupts no baker.

use std::path::Path;

use node::exit::{Cause, ExitError};
use node::peers::invitation::JoinResponse;
use node::peers::probe::fetch_fingerprint;
use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use rules::member::Member;
use status::{Code, Status};

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::key::enrolled;
use crate::operations::with_progress;
use crate::ui::{Prompt, output};

const DECLINED: &str = "the existing node was left in place.";

/// Which cluster, if any, has a use for the old node.
enum NeededBy {
    /// The node can't vote, was never used, or is one that the inviter's cluster isn't keeping.
    Nobody,
    /// The inviter's cluster is keeping the node, so the join command ran on the wrong machine.
    InvitingCluster,
    /// The node belongs to an unrelated cluster, or we can't rule that out.
    OtherCluster,
    /// The node may be an intact voter, but only a newer version can read its data.
    Unknown,
}

/// Returns whether the running node is in the same cluster as the inviter.
pub(super) async fn is_peer_of(status: &Status, inviter: &str) -> bool {
    match with_progress("Contacting the cluster", fetch_fingerprint(inviter)).await {
        Some(fingerprint) => status
            .nodes
            .iter()
            .any(|node| node.fingerprint == fingerprint),
        None => status.nodes.iter().any(|node| *node.address == *inviter),
    }
}

/// Refuses to take the running node away from a different cluster that depends on it.
pub(super) async fn check_can_leave(machine: &Machine, status: &Status) -> Result<()> {
    // The fault tolerance is `None` if this node has no quorum.
    let has_stopped_signing =
        status.fault_tolerance.is_none() || status.has_deferred_to_other_signer();
    if has_stopped_signing {
        return Ok(());
    }

    let name = status.own_name();
    let keys = enrolled::enabled(machine).await?;
    let peers: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| status.me != Some(node.id))
        .map(|node| &node.name)
        .collect();

    // A cluster of three or more must remove the node itself. Nodes are removed in pairs, to keep
    // their number odd.
    if let [first, .., last] = peers.as_slice() {
        let fix = format!("on {first} first: quorate cluster remove {name} {last}");
        return Err(still_needed(name, &fix));
    }

    // A smaller cluster can't survive without this node, which matters only if a key is enabled.
    if let Some(key) = keys.first() {
        let fix = format!("here first: quorate key disable {key}");
        return Err(still_needed(name, &fix));
    }
    Ok(())
}

fn still_needed(name: &str, fix: &str) -> ExitError {
    ExitError::failed(format!(
        "this machine is {name} in another cluster, which still needs it. Nothing was changed.\n\
         To move it anyway, run this {fix}"
    ))
}

/// Asks before retiring a node that may still be useful, and refuses if its cluster needs it.
pub(super) async fn confirm_retiring(
    machine: &Machine,
    response: &JoinResponse,
    prompt: Prompt,
) -> Result<()> {
    if machine.has_node() {
        match who_needs_node(machine, response).await? {
            NeededBy::Nobody => {}
            NeededBy::InvitingCluster => {
                return Err(ExitError::failed(
                    "this invitation is for another machine: the cluster still needs this node.\n\
                     To start it, run: quorate setup",
                ));
            }
            NeededBy::OtherCluster => prompt.require(
                "This machine has a node from another cluster. Retire that node permanently?",
                DECLINED,
            )?,
            NeededBy::Unknown => prompt.require(
                "This machine has a node with data from a newer version of Quorate. Its cluster \
                 may still need it, and reinstalling that version would let it start. Retire that \
                 node permanently?",
                DECLINED,
            )?,
        }
    }

    confirm_leaving_quorum(machine, prompt).await
}

/// Whichever cluster it is in, a running node may be part of a quorum that would be lost with it.
/// That can't happen if it is stopped, alone or already without a quorum.
async fn confirm_leaving_quorum(machine: &Machine, prompt: Prompt) -> Result<()> {
    let Ok(status) = machine.status().await else {
        return Ok(());
    };
    if status.nodes.len() <= 1 || status.has_deferred_to_other_signer() {
        return Ok(());
    }

    for peer in &status.nodes {
        if peer.damaged && status.me != Some(peer.id) {
            output::danger(&format!(
                "{} has damaged data. If it fails before the new node has joined, you will need a \
                 recovery. Joining on a spare machine avoids that risk.",
                peer.name
            ));
        }
    }

    let name = status.own_name();
    match status.fault_tolerance {
        None => Ok(()),
        Some(0) if !is_only_short_of_intact_data(&status) => Err(ExitError::failed(format!(
            "cannot retire {name}, because its cluster has no fault tolerance. Nothing was \
             changed.\n\
             Run `quorate status` to see which node to start or replace first."
        ))),
        Some(_) => prompt.require(
            &format!("{name} is running on this machine and has a quorum. Retire it permanently?"),
            DECLINED,
        ),
    }
}

/// Returns whether this node is damaged while all nodes are working. The cluster then reports no
/// fault tolerance, but can sign without this node, and replacing it is the fix.
fn is_only_short_of_intact_data(status: &Status) -> bool {
    let is_damaged = status
        .nodes
        .iter()
        .any(|node| node.damaged && status.me == Some(node.id));
    let are_all_working = status
        .nodes
        .iter()
        .all(|node| node.is_responsive() && !node.draining);
    let has_failed_node = status.problems().iter().any(|problem| {
        matches!(
            problem.code,
            Code::NewAddress
                | Code::NotTrusted
                | Code::DiskHangs
                | Code::LinkCut
                | Code::NodeBehind
                | Code::NoLeader
                | Code::KeyMissing
        )
    });
    let has_other_signer = status
        .nodes
        .iter()
        .any(|node| !node.votes_only && status.me != Some(node.id));
    is_damaged && are_all_working && has_other_signer && !has_failed_node
}

/// Compares the voters that the old node knows with the members that the inviter is keeping.
///
/// We never start the node to find out, because its cluster may have been recovered elsewhere.
async fn who_needs_node(machine: &Machine, response: &JoinResponse) -> Result<NeededBy> {
    let node = machine.admin_client()?;
    let data_dir = machine.config()?.data_dir;
    let export = match node.status().await {
        // A node has no ID until it is in a cluster.
        Ok(status) if status.me.is_none() => return Ok(NeededBy::Nobody),
        Ok(_) => node.watermarks().await?,
        Err(_stopped) => match machine.export_disk() {
            Ok(export) => export,
            Err(error) => return Ok(who_needs_unreadable_node(&error, &data_dir)),
        },
    };

    let stays_with_inviter = |voter: &Member| {
        response
            .members
            .iter()
            .any(|member| member.fingerprint == voter.fingerprint)
    };
    let own_entry = export.voters.get(&export.node);
    if own_entry.is_some_and(stays_with_inviter) {
        return Ok(NeededBy::InvitingCluster);
    }

    let is_from_same_cluster = export.voters.values().any(stays_with_inviter);
    let was_never_used = export.voters.len() == 1 && export.keys.is_empty();
    if is_from_same_cluster || was_never_used {
        Ok(NeededBy::Nobody)
    } else {
        Ok(NeededBy::OtherCluster)
    }
}

/// Decides for a stopped node whose disk export failed with `error`.
fn who_needs_unreadable_node(error: &ExitError, data_dir: &Path) -> NeededBy {
    if error.cause == Cause::NewerFormat {
        return NeededBy::Unknown;
    }
    if error.cause.needs_replacement() {
        return NeededBy::Nobody;
    }

    // Any other error may be temporary, so we fall back on the node's identity file.
    let cluster = DataDir::cluster_at(data_dir);
    let is_unreadable = cluster.is_none();
    let is_member = matches!(cluster, Some(ClusterState::Bound(_)));
    if is_member || is_unreadable {
        return NeededBy::OtherCluster;
    }
    // The node has yet to enter a cluster, or has left it permanently.
    NeededBy::Nobody
}

#[cfg(test)]
mod tests {
    use node::exit::Exit;

    use super::*;

    #[test]
    fn a_downgraded_node_is_not_retired_without_asking() {
        let is_unneeded = |cause| {
            let error = ExitError::new(Exit::Damaged, "cannot start").with_cause(cause);
            let needed_by = who_needs_unreadable_node(&error, Path::new("/nonexistent"));
            matches!(needed_by, NeededBy::Nobody)
        };

        assert!(is_unneeded(Cause::DataDamaged));
        assert!(!is_unneeded(Cause::NewerFormat));
        assert!(!is_unneeded(Cause::Other));
    }
}
