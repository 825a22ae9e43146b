//! Copies the inviter's settings to a joining node, and warns about those that don't carry over.

use std::net::{IpAddr, SocketAddr};

use node::config::Config;
use node::exit::ExitError;
use node::octez_node::OctezNode;
use node::ops::heartbeat_url;
use node::peers::invitation::JoinResponse;
use rules::names::Address;
use status::manual;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::config::settings::InitialConfig;
use crate::ui::{Progress, output};

const WHY_OCTEZ_NODE: &str =
    "A node with keys needs one, or it could sign a block beside another signer after an outage.";
const TRY_AGAIN: &str = "Then run the same join command again. Its code is still valid. If this \
                         machine should only vote, add `--signer none` instead.";

pub(super) fn write_config(
    machine: &Machine,
    response: &JoinResponse,
    octez_node: Option<&OctezNode>,
    address: IpAddr,
) -> Result<()> {
    let config = InitialConfig {
        name: &response.name,
        address,
        octez_node,
        cluster: &response.inherited,
    };
    config.write(machine)?;

    let listen = machine.config()?.signer.listen;
    if listen.ip() != address {
        output::danger(&format!(
            "{} does not serve plain HTTP to other machines, so this node accepts requests only \
             on {listen}. To let your baker reach it, add a certificate under [signer.tls] in {}, \
             set `listen` under [signer] to \"{}\", and restart the node.",
            response.host,
            machine.config_file.display(),
            SocketAddr::new(address, listen.port())
        ));
    }
    Ok(())
}

/// Warns about settings that should match on all nodes, but differ here or don't work from here.
pub(super) async fn warn_about_settings(config: &Config, response: &JoinResponse) {
    let host = &response.host;
    for (setting, ours) in config.fingerprints().into_all() {
        if response
            .settings
            .get(&setting)
            .is_none_or(|theirs| *theirs == ours)
        {
            continue;
        }

        let fix = match setting.as_str() {
            "octez_node" | "heartbeat_url" => {
                format!(
                    "After joining, run: quorate setup --{} URL",
                    setting.replace('_', "-")
                )
            }
            _ => format!(
                "Bring the nodes into line without dropping a protection; see {}.",
                manual::section("replace-node", "Settings")
            ),
        };
        output::danger(&format!(
            "`{setting}` differs from the setting on {host}. {fix}"
        ));
    }

    if let Some(url) = &config.heartbeat_url
        && !response.has_outage
    {
        let _progress = Progress::start("Sending a test ping");
        if let Err(error) = heartbeat_url::request(url).await {
            output::warning(&format!(
                "this node cannot send monitoring pings, so expect a false alarm when it is the \
                 leader: {error}"
            ));
        }
    }
}

/// Fails if a `node.toml` that was prepared for a node with keys would leave it without the look-back.
pub(super) fn check_octez_node(machine: &Machine, response: &JoinResponse) -> Result<()> {
    let Some(theirs) = &response.octez_node else {
        return Ok(());
    };
    let config = machine.config()?;
    let chain = theirs.chain();
    if config.octez_node.is_some_and(|ours| ours.chain() == chain) {
        return Ok(());
    }

    let host = &response.host;
    Err(ExitError::failed(format!(
        "{} has no `octez_node` for chain {chain}, unlike {host}. {WHY_OCTEZ_NODE}\n\
         Copy the setting from {host}, with an address that this machine can reach. {TRY_AGAIN}",
        machine.config_file.display()
    )))
}

/// Returns the inviter's octez-node, with an address that makes sense on this machine.
pub(super) async fn octez_node(
    response: &JoinResponse,
    inviter: &Address,
) -> Result<Option<OctezNode>> {
    let Some(setting) = &response.octez_node else {
        return Ok(None);
    };
    let Some(on_inviter) = setting.seen_from_outside(inviter.host()) else {
        return Ok(Some(setting.clone()));
    };

    // The inviter runs its own octez-node. Prefer one on this machine, and then try the inviter's.
    // Either may still be syncing.
    let _progress = Progress::start("Looking for octez-node");
    if setting.unconfirmed_head().await.is_ok() {
        return Ok(Some(setting.clone()));
    }
    let Err(error) = on_inviter.unconfirmed_head().await else {
        return Ok(Some(on_inviter));
    };

    let advice = match error.status {
        Some(_) => error.to_string(),
        None => on_inviter.explain_unreachable().await,
    };
    Err(ExitError::failed(format!(
        "{} uses an octez-node on its loopback address, which this machine cannot use. \
         {WHY_OCTEZ_NODE}\n{advice}\n{TRY_AGAIN}",
        response.host
    )))
}
