//! Changes the settings of an existing node, with the confirmations and restarts that this takes.

use std::net::IpAddr;

use node::config::Config;
use node::exit::ExitError;
use status::Status;
use status::phrasing::MISSING_ADDRESS_ADVICE;
use toml_edit::Table;

use super::host::{HostOptions, check_is_suitable};
use super::settings;
use crate::Result;
use crate::local::machine::Machine;
use crate::local::network::{is_own, is_private};
use crate::local::node_toml;
use crate::ui::{Progress, Prompt, output};

const UNCHANGED: &str = "nothing was changed.";

/// Asks for confirmation, and then sets a top-level field of `node.toml`.
pub(crate) fn set(machine: &Machine, field: &str, value: &str, prompt: Prompt) -> Result<()> {
    let question = format!("Change `{field}` in {}?", machine.config_file.display());
    prompt.require(&question, UNCHANGED)?;

    settings::edit(machine, |document| node_toml::set(document, field, value))?;
    Ok(())
}

/// Adds a keystore and restarts the node. Rolls the change back if the node can't use the keystore.
pub(crate) async fn add_keystore(machine: &Machine, keystore: Table) -> Result<()> {
    let _progress = Progress::start("Testing the keystore");
    let previous = settings::edit(machine, |document| {
        node_toml::add_keystore(document, keystore)
    })?;

    let outcome = restart_and_load_keys(machine).await;
    if outcome.is_err() {
        settings::replace(machine, &previous)?;
        restart_and_load_keys(machine).await?;
    }

    // Either way, the node has restarted. `status` waits for it to reconnect to its peers.
    machine.status().await?;
    outcome
}

async fn restart_and_load_keys(machine: &Machine) -> Result<()> {
    machine.restart().await?;
    // The reload is how we learn of keystore errors.
    let errors = machine.admin_client()?.reload().await?.errors;
    if !errors.is_empty() {
        return Err(ExitError::failed(errors.join("\n")));
    }
    Ok(())
}

/// Offers to move the node if its address is outdated. Returns whether the node has moved, in which
/// case it is left stopped.
pub(crate) async fn update_address(
    machine: &Machine,
    host: &HostOptions,
    prompt: Prompt,
) -> Result<bool> {
    let config = machine.config()?;
    let Some(old) = outdated_address(&config, host) else {
        return Ok(false);
    };

    if host.address.is_none() {
        let advice = format!(
            "This host no longer has the node's address, {old}. {MISSING_ADDRESS_ADVICE}, move \
             the node"
        );
        // A script can't know whether the address will return, and would cut the node off if it does.
        if !prompt.is_attended() {
            let message = format!("{advice} by passing its new address with `--address`.");
            return Err(ExitError::failed(message));
        }
        output::paragraph(&format!("{advice}."));
    }

    let new = host.choose_address(config.octez_node.as_ref()).await?;
    // This applies even if the old address was public, where anyone could request signatures.
    check_is_suitable(new)?;
    let question = format!("Change this node's address from {old} to {new}?");
    if !prompt.ask_yes_no(&question)? {
        return Ok(false);
    }

    settings::move_address(machine, old, new)?;
    machine.stop().await?;
    Ok(true)
}

/// Returns the node's address if the machine has lost it or `--address` names another one.
pub(crate) fn outdated_address(config: &Config, host: &HostOptions) -> Option<IpAddr> {
    let old = config.peers_address.ip()?;
    let has_changed = match host.address {
        Some(new) => new != old,
        // Behind NAT, a node advertises a public address that was never its own, so only a
        // private address can count as lost.
        None => !is_own(old) && is_private(old),
    };
    has_changed.then_some(old)
}

/// Asks before restarting a node whose peers may be unable to sign without it.
pub(crate) fn confirm_restart(status: &Status, prompt: Prompt) -> Result<()> {
    // A single node has no fault tolerance either, but its restart always interrupts signing.
    let peers_may_need_node = status.fault_tolerance == Some(0) && status.nodes.len() > 1;
    if !peers_may_need_node {
        return Ok(());
    }

    prompt.require(
        "The cluster has no fault tolerance, so signing may stop while this node restarts. \
         Continue?",
        UNCHANGED,
    )
}
