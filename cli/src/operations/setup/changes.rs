//! Applies the options of `quorate setup` to a machine that already has a `node.toml`.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use status::Status;
use tezos::PublicKeyHash;

use super::alerts;
use super::options::Setup;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::config::reconfigure;
use crate::operations::onboarding::baker::Baker;
use crate::operations::onboarding::chain;
use crate::ui::Prompt;

/// A top-level field of `node.toml`, and the value of the corresponding option.
struct Setting {
    field: &'static str,
    current: Option<String>,
    requested: Option<String>,
}

/// Saves each option that differs from `node.toml`, except for the address.
pub(super) async fn apply(machine: &Machine, setup: &Setup) -> Result<()> {
    let config = machine.config()?;
    let octez_node = match &setup.add.octez_node {
        Some(address) => chain::find_octez_node(Some(address)).await?,
        None => None,
    };
    // A stopped node has no status, but its settings can still be changed.
    let status = machine.status().await.ok();

    if let Some(baker) = setup.add.baker
        && config.baker != Some(baker)
        && let Some(octez_node) = octez_node.as_ref().or(config.octez_node.as_ref())
    {
        check_baker(machine, octez_node, baker).await?;
    }
    let ping_url = match &setup.heartbeat_url {
        Some(text) => {
            alerts::changed_ping_url(text, config.heartbeat_url.as_ref(), status.as_ref()).await?
        }
        None => None,
    };

    let settings = [
        Setting {
            field: "name",
            current: config.name.as_deref().map(str::to_owned),
            requested: setup.host.name.as_deref().map(str::to_owned),
        },
        Setting {
            field: "octez_node",
            current: config.octez_node.as_ref().map(OctezNode::to_config_value),
            requested: octez_node.as_ref().map(OctezNode::to_config_value),
        },
        Setting {
            field: "heartbeat_url",
            current: config.heartbeat_url.map(|url| url.secret().to_string()),
            requested: ping_url.map(|url| url.secret().to_string()),
        },
        Setting {
            field: "baker",
            current: config.baker.map(|baker| baker.to_string()),
            requested: setup.add.baker.map(|baker| baker.to_string()),
        },
    ];
    for setting in settings {
        setting
            .apply(machine, status.as_ref(), setup.add.prompt)
            .await?;
    }
    Ok(())
}

impl Setting {
    async fn apply(
        &self,
        machine: &Machine,
        status: Option<&Status>,
        prompt: Prompt,
    ) -> Result<()> {
        let Some(value) = &self.requested else {
            return Ok(());
        };
        if self.requested == self.current {
            return Ok(());
        }

        if let Some(status) = status {
            if self.field == "name" {
                check_name_is_free(status, value)?;
            }
            reconfigure::confirm_restart(status, prompt)?;
        }
        reconfigure::set(machine, self.field, value, prompt)?;

        if machine.admin_client()?.status().await.is_ok() {
            machine.stop().await?;
            // This fails if the machine has lost its address. Setup updates the address next, and
            // then starts the node.
            machine.start().await.ok();
        }
        Ok(())
    }
}

/// Checks that the baker exists, and that the cluster isn't signing only for other bakers.
async fn check_baker(
    machine: &Machine,
    octez_node: &OctezNode,
    address: PublicKeyHash,
) -> Result<()> {
    // Given an address, `choose` looks it up without prompting, so it needs no suggestion.
    let keys = Baker::choose(octez_node, Some(address), None)
        .await?
        .hashes();
    if !machine.has_node() {
        return Ok(());
    }

    let reports = machine.admin_client()?.keys().await?;
    let has_enrolled_keys = reports.keys.iter().any(|key| key.enrolled.is_some());
    let signs_for_baker = keys.iter().any(|key| reports.enrolled(*key).is_some());
    if has_enrolled_keys && !signs_for_baker {
        return Err(ExitError::failed(format!(
            "this cluster signs for another baker. Nothing was changed.\n\
             To add this one, run: quorate key add --baker {address}"
        )));
    }
    Ok(())
}

fn check_name_is_free(status: &Status, name: &str) -> Result<()> {
    let is_taken = status
        .nodes
        .iter()
        .any(|node| status.me != Some(node.id) && node.name == name);
    if is_taken {
        return Err(ExitError::failed(format!(
            "another node is called {name}. Choose a different --name."
        )));
    }
    Ok(())
}
