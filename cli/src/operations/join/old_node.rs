//! Decides whether `quorate join` may put aside the node that this machine has.

use node::admin::WatermarkExport;
use node::exit::ExitError;
use node::peers::invitation::Welcome;
use node::peers::tls_transport::key_at;
use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use rules::member::Member;
use status::Status;

use crate::Result;
use crate::local::machine::{Machine, NEVER_RETURNS};
use crate::operations::key::enrolled;
use crate::ui::Prompt;

/// Asks before a node is given up that may still be of use. It is an error if its cluster needs it.
pub(super) async fn give_up(machine: &Machine, welcome: &Welcome, prompt: Prompt) -> Result<()> {
    if machine.has_node() && !is_useless(machine, welcome).await? {
        let question =
            "This machine has a node of another cluster. It can never return there. Put it aside?";
        prompt.require(question, "the old node stays as it is.")?;
    }
    if let Ok(status) = machine.status().await
        && status.nodes.len() > 1
        && !status.has_given_way()
        && let Some(may_fail) = status.may_fail
    {
        let name = status.own_name();
        if may_fail == 0 {
            return Err(ExitError::failed(format!(
                "this machine is {name}, and no node of its cluster may fail now. Nothing was changed.\n\
                     `quorate check` says which node to start or replace first."
            )));
        }
        let question = format!("{name} runs here, and works. It can never return. Put it aside?");
        prompt.require(&question, "the node stays as it is.")?;
    }
    Ok(())
}

/// Returns whether the running node is in one cluster with `host`. It is an error if another cluster needs it.
pub(super) async fn is_member_with(machine: &Machine, status: &Status, host: &str) -> Result<bool> {
    let key = key_at(host).await;
    if status
        .nodes
        .iter()
        .any(|node| key.map_or(*node.address == *host, |key| key == node.fingerprint))
    {
        return Ok(true);
    }
    if status.may_fail.is_none() || status.has_given_way() {
        return Ok(false);
    }
    let (name, (keys, _)) = (status.own_name(), enrolled::enabled(machine).await?);
    let others: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| status.me != Some(node.id))
        .map(|node| &node.name)
        .collect();
    let next = match (others.as_slice(), keys.first()) {
        ([first, .., last], _) => {
            format!("on {first} first: quorate cluster remove {name} {last}")
        }
        (_, Some(key)) => format!("here first: quorate key disable {key}"),
        (_, None) => return Ok(false),
    };
    Err(ExitError::failed(format!(
        "this machine is {name} of a cluster that needs it. Nothing was changed.\nTo move it to another one, run {next}"
    )))
}

/// Returns whether no cluster but the inviting one can miss the old node. It is not started to find that out: its
/// cluster may have been recovered elsewhere.
async fn is_useless(machine: &Machine, welcome: &Welcome) -> Result<bool> {
    let (node, dir) = (machine.node()?, machine.config()?.data_dir);
    let old: WatermarkExport = match node.status().await {
        Ok(status) if status.me.is_none() => return Ok(true),
        Ok(_) => node.watermarks().await?,
        Err(_off) => match machine.export_disk() {
            Ok(export) => export,
            Err(error) => {
                return Ok(NEVER_RETURNS.contains(&error.exit)
                    || !matches!(
                        DataDir::cluster_at(&dir),
                        None | Some(ClusterState::Bound(_))
                    ));
            }
        },
    };
    let stays = |voter: &Member| {
        welcome
            .members
            .iter()
            .any(|member| member.fingerprint == voter.fingerprint)
    };
    if old.voters.get(&old.node).is_some_and(stays) {
        let what = "this line is for another machine: the cluster still needs this one.\nTo start it, run: quorate setup";
        return Err(ExitError::failed(what));
    }
    Ok(old.voters.values().any(stays) || old.voters.len() == 1 && old.keys.is_empty())
}
