//! Stops looking for the nodes of a lost cluster that can't return.

use std::collections::BTreeMap;

use hex::FromHex as _;
use node::exit::ExitError;
use rules::command::OperatorCommand;
use rules::lost_cluster::{LostCluster, LostNode, Orders};
use rules::member::Member;
use rules::names::Address;
use status::OldNode;
use status::words::and;

use crate::Result;
use crate::local::AdminClient;
use crate::ui::Prompt;

/// Forgets the node at an address, or all missing nodes. Returns their addresses, for a message.
pub(crate) async fn forget(
    node: &AdminClient,
    address: Option<&Address>,
    prompt: Prompt,
) -> Result<String> {
    let old_nodes = node.status().await?.facts.old_nodes;
    let (gone, others): (Vec<_>, Vec<_>) = old_nodes
        .into_iter()
        .partition(|node| address.is_none_or(|it| node.address == *it));
    let address = address.map_or_else(
        || and(gone.iter().map(|node| &node.address)),
        Address::to_string,
    );
    if gone.is_empty() {
        let others: Vec<_> = others
            .into_iter()
            .map(|node| node.address.to_string())
            .collect();
        let what = match others.is_empty() {
            true => "no node of a lost cluster is missing".to_owned(),
            false => {
                format!(
                    "no node of a lost cluster was at {address}; these are missing: {}",
                    others.join(", ")
                )
            }
        };
        return Err(ExitError::failed(what));
    }
    if let Some((address, reason)) = gone
        .iter()
        .find_map(|node| Some((&node.address, node.runs.as_ref()?)))
    {
        return Err(ExitError::failed(format!(
            "the node at {address} runs ({reason}); switch it off and erase its disk first, \
                 after checking that it doesn't hold the last copy of a key"
        )));
    }
    let question = format!(
        "If the node that was at {address} ever starts again, it signs too, and you get slashed. Is \
             its disk destroyed or erased, or does it have a new node?"
    );
    prompt.confirm(&question)?;
    for old_node in gone {
        node.propose(never_returns(old_node)?).await?;
    }
    Ok(address)
}

fn never_returns(node: OldNode) -> Result<OperatorCommand> {
    let member = Member {
        address: node.address,
        fingerprint: node.fingerprint,
    };
    let stopped = true;
    let nodes = BTreeMap::from([(node.id, LostNode { member, stopped })]);
    let orders = Orders::new();
    Ok(OperatorCommand::LostCluster {
        id: <[u8; 16]>::from_hex(node.cluster_id).map_err(ExitError::failed)?,
        add: Box::new(LostCluster { nodes, orders }),
        signed: Vec::new(),
    })
}
