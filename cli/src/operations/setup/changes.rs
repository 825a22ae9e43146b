//! Checks the options with which `quorate setup` changes a machine that is set up already.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use status::Status;
use tezos::PublicKeyHash;

use super::baker::Baker;
use crate::local::machine::Machine;
use crate::local::prompt;

/// Checks that another baker exists, and that the enrolled keys are not all those of a different one.
pub(super) async fn check_baker(
    machine: &Machine,
    chain: Option<&OctezNode>,
    address: PublicKeyHash,
) -> Result<(), ExitError> {
    let Some(chain) = chain else { return Ok(()) };
    let keys = Baker::ask(chain, Some(address), None).await?.hashes();
    if !machine.has_node() {
        return Ok(());
    }
    let mut enrolled = machine.node()?.keys().await?.keys;
    enrolled.retain(|key| key.enrolled.is_some());
    let signs_for_it = enrolled
        .iter()
        .any(|key| keys.contains(&key.public_key_hash));
    match signs_for_it || enrolled.is_empty() {
        true => Ok(()),
        false => Err(ExitError::failed(format!(
            "this cluster signs for another baker. Nothing was changed.\nTo add this one, run: quorate key add --baker {address}"
        ))),
    }
}

/// Checks a new setting of a running node, which must restart for it.
pub(super) async fn check_restart(
    status: &Status,
    field: &str,
    new: &str,
    yes: bool,
) -> Result<(), ExitError> {
    let mut others = status
        .nodes
        .iter()
        .filter(|node| status.me != Some(node.id));
    if field == "name" && others.any(|node| node.name == new) {
        let what = format!("another node is called {new}. Choose a different --name.");
        return Err(ExitError::failed(what));
    }
    check_spare(status, yes).await
}

/// Asks before a node restarts that the others need.
pub(super) async fn check_spare(status: &Status, yes: bool) -> Result<(), ExitError> {
    let is_needed = status.may_fail == Some(0) && status.nodes.len() > 1;
    let question = "No node may fail now, so signing may stop while this one restarts. Continue?";
    prompt::require(question, yes || !is_needed, "nothing was changed.").await
}
