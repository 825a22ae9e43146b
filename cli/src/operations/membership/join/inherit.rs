//! Copies the inviter's settings to a joining node, and warns about those that don't carry over.

use std::net::{IpAddr, SocketAddr};

use node::config::Config;
use node::octez_node::OctezNode;
use node::ops::heartbeat_url;
use node::peers::invitation::JoinResponse;
use rules::names::Address;
use status::manual;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::config::settings::InitialConfig;
use crate::ui::{Progress, output};

const LOOPBACK_HOSTS: [&str; 3] = ["//127.0.0.1", "//localhost", "//[::1]"];

pub(super) async fn write_config(
    machine: &Machine,
    response: &JoinResponse,
    inviter: &Address,
    address: IpAddr,
) -> Result<()> {
    let octez_node = octez_node(response, inviter).await;
    let config = InitialConfig {
        name: &response.name,
        address,
        octez_node: octez_node.as_ref(),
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

/// Returns the inviter's octez-node, with an address that makes sense on this machine.
async fn octez_node(response: &JoinResponse, inviter: &Address) -> Option<OctezNode> {
    if response.has_secret_octez_node {
        output::paragraph(&format!(
            "The octez-node URL on {} may contain a secret, so it was not copied.",
            response.host
        ));
    }

    let setting = response.octez_node.as_ref()?.to_config_value();
    let Some(loopback) = LOOPBACK_HOSTS.iter().find(|host| setting.contains(**host)) else {
        return setting.parse().ok();
    };

    // The inviter runs its own octez-node. Prefer one on this machine, and then try the inviter's.
    let _progress = Progress::start("Looking for octez-node");
    let on_inviter = setting.replace(loopback, &format!("//{}", inviter.host()));
    for candidate in [setting, on_inviter] {
        if let Ok(octez_node) = candidate.parse::<OctezNode>()
            && octez_node.head().await.is_ok()
        {
            return Some(octez_node);
        }
    }

    output::paragraph(&format!(
        "The octez-node on {} is unreachable from this machine. This node can still sign, but \
         cannot monitor the chain.",
        response.host
    ));
    None
}
