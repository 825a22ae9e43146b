//! Records that nodes of a lost cluster can never return.
//!
//! After a recovery, the new cluster reports each old node as a slashing risk until that node has
//! been fenced, or the operator confirms here that its disk is gone.

use std::collections::BTreeMap;

use node::exit::{Exit, ExitError};
use rules::command::OperatorCommand;
use rules::lost_cluster::{FencingSignatures, LostCluster, LostNode};
use rules::member::Member;
use rules::names::{Address, PEERS_PORT};
use status::OldNode;
use status::phrasing::join_with_and;

use crate::Result;
use crate::local::AdminClient;
use crate::ui::Prompt;
use crate::ui::prompt::singular_or_plural;

/// Forgets the old node with this name or address, or all old nodes. Returns a phrase that describes them.
pub(crate) async fn forget(
    node: &AdminClient,
    typed: Option<&str>,
    prompt: Prompt,
) -> Result<String> {
    let mut old_nodes = node.status().await?.facts.old_nodes;
    if old_nodes.is_empty() {
        return Err(ExitError::failed("there are no old nodes to forget"));
    }

    if let Some(typed) = typed {
        let address = resolve(&old_nodes, typed)?;
        old_nodes.retain(|old| old.address == address);
    }

    for old in &old_nodes {
        if let Some(evidence) = &old.runs {
            return Err(ExitError::failed(format!(
                "the node at {} is still running ({evidence}); switch it off and erase its disk \
                 first, after checking that it doesn't hold the last copy of a key",
                old.address
            )));
        }
    }

    let description = describe(&old_nodes);
    prompt.confirm(&format!(
        "If an old node ever starts again, you can be slashed for double signing. Have you \
         destroyed or erased the disk of {description}, or created a new node on it?"
    ))?;

    for old in old_nodes {
        node.propose(mark_stopped(old)?).await?;
    }
    Ok(description)
}

/// Returns the address of the old node that the operator means.
fn resolve(old_nodes: &[OldNode], typed: &str) -> Result<Address> {
    let address = Address::parse_user_input(typed, PEERS_PORT);
    if let Some(old) = old_nodes
        .iter()
        .find(|old| address.as_ref() == Ok(&old.address))
    {
        return Ok(old.address.clone());
    }

    let has_name = |old: &&OldNode| {
        old.name
            .as_ref()
            .is_some_and(|name| name.eq_ignore_ascii_case(typed))
    };
    let named: Vec<_> = old_nodes.iter().filter(has_name).collect();
    let problem = match (named.as_slice(), address) {
        ([old], _) => return Ok(old.address.clone()),
        ([], Err(error)) => return Err(ExitError::new(Exit::Config, error)),
        ([], Ok(address)) => format!("no old node is listed at {address}"),
        (_, _) => format!("several old nodes are called {typed}, so use an address"),
    };
    Err(ExitError::failed(format!(
        "{problem}; the cluster is looking for {}",
        describe(old_nodes)
    )))
}

fn describe(old_nodes: &[OldNode]) -> String {
    format!(
        "the old {} at {}",
        singular_or_plural(old_nodes.len(), "node", "nodes"),
        join_with_and(old_nodes.iter().map(|old| &old.address))
    )
}

fn mark_stopped(node: OldNode) -> Result<OperatorCommand> {
    let lost_node = LostNode {
        member: Member {
            address: node.address,
            fingerprint: node.fingerprint,
        },
        stopped: true,
    };

    // This is merged into the existing record, so its other nodes and fencing orders remain.
    // `signed` is empty because forgetting a node tells us nothing about the levels that it signed.
    Ok(OperatorCommand::LostCluster {
        id: node.cluster_id.parse().map_err(ExitError::failed)?,
        add: Box::new(LostCluster {
            nodes: BTreeMap::from([(node.id, lost_node)]),
            orders: FencingSignatures::new(),
        }),
        signed: Vec::new(),
    })
}
