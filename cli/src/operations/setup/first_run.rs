//! Asks the opening questions on a new machine, and writes its `node.toml`.

use node::config::EqualSettings;
use node::exit::ExitError;
use node::octez_node::OctezNode;

use super::alerts;
use super::options::Setup;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::config::host;
use crate::operations::config::settings::InitialConfig;
use crate::operations::onboarding::baker::Baker;
use crate::operations::onboarding::chain;
use crate::recovery::backups;
use crate::ui::{output, prompt};

/// The answers that the enrollment needs later in the same run.
pub(super) struct Answers {
    pub(super) octez_node: OctezNode,
    pub(super) baker: Baker,
}

/// Writes `node.toml`. Returns `None` if the cluster is being set up without a baker.
pub(super) async fn configure(machine: &Machine, setup: &Setup) -> Result<Option<Answers>> {
    let detected = chain::find_octez_node(setup.add.octez_node.as_deref()).await?;
    if !prompt::has_terminal() {
        check_unattended_options(setup, detected.as_ref()).await?;
    }
    output::paragraph(
        "Setting up the first of three nodes. Run this command on one machine only: it will print \
         a different command for the other two.\n",
    );

    let name = match setup.host.preferred_name() {
        Some(name) => name,
        None => "n1".parse().map_err(ExitError::failed)?,
    };
    let address = setup.host.choose_address(detected.as_ref()).await?;
    host::check_address(address)?;
    output::paragraph(&format!("This machine is {name} at {address}."));

    let octez_node = chain::show_or_ask(detected).await?;
    let baker = if setup.no_key && setup.add.baker.is_none() {
        None
    } else {
        Some(Baker::choose(&octez_node, setup.add.baker, None).await?)
    };
    let ping_url = alerts::ping_url(setup.heartbeat_url.as_deref(), setup.add.prompt).await?;

    let config = InitialConfig {
        name: &name,
        address,
        octez_node: Some(&octez_node),
        cluster: &EqualSettings {
            heartbeat_url: ping_url,
            baker: baker.as_ref().map(|baker| baker.address),
            ..EqualSettings::default()
        },
    };
    config.write(machine)?;
    Ok(baker.map(|baker| Answers { octez_node, baker }))
}

/// Reports all the options that a script is missing at once, before anything is written.
async fn check_unattended_options(setup: &Setup, octez_node: Option<&OctezNode>) -> Result<()> {
    let sources = &setup.add.sources;
    let has_only_disabled_keys =
        backups::read(&setup.backups).is_ok_and(|old| old.enabled().is_empty());
    let needs_secret = !setup.no_key && !has_only_disabled_keys;

    let mut missing = Vec::new();
    if setup.host.detect_address(octez_node).await.is_none() {
        missing.push("--address IP");
    }
    if octez_node.is_none() {
        missing.push("--octez-node ADDRESS");
    }
    if !setup.no_key && setup.add.baker.is_none() {
        missing.push("--baker tz...");
    }
    if needs_secret && sources.secret_key_files.is_empty() && sources.signer.is_none() {
        missing.push("--secret-key-file FILE");
    }
    if !setup.add.prompt.assumes_yes() {
        missing.push("--yes");
    }

    if !missing.is_empty() {
        return Err(prompt::missing_options_error(&missing.join(" ")));
    }
    Ok(())
}
