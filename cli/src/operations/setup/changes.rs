//! Checks the options with which `quorate setup` changes a machine that is set up already.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use status::Status;
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::onboarding::baker::Baker;
use crate::operations::settings::check_spare;
use crate::ui::Prompt;

/// Checks that another baker exists, and that the enrolled keys are not all those of a different one.
pub(super) async fn check_baker(
    machine: &Machine,
    chain: Option<&OctezNode>,
    address: PublicKeyHash,
) -> Result<()> {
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
pub(super) fn check_restart(status: &Status, field: &str, new: &str, prompt: Prompt) -> Result<()> {
    let mut others = status
        .nodes
        .iter()
        .filter(|node| status.me != Some(node.id));
    if field == "name" && others.any(|node| node.name == new) {
        let what = format!("another node is called {new}. Choose a different --name.");
        return Err(ExitError::failed(what));
    }
    check_spare(status, prompt)
}
