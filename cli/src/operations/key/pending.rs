//! Warns that the chain will switch to a key that the operator is disabling or erasing.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use node::config::Config;
use status::{DelegateKey, Status, manual};
use tezos::PublicKeyHash;
use tokio::time::timeout;

use crate::local::AdminClient;
use crate::ui::{Prompt, output};

/// An operator may be disabling a key in an emergency, with octez-node down.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `disable`, which asks for confirmation and disables `keys`, and warns about the pending ones.
///
/// The warning comes first only if a person can act on it, because it must not delay a script's
/// stop. It also follows a failure, which may have come after a key was disabled.
pub(super) async fn with_warning<T>(
    config_file: &Path,
    node: &AdminClient,
    keys: &[PublicKeyHash],
    prompt: Prompt,
    disable: impl AsyncFnOnce() -> T,
) -> T {
    let show_warning = async || {
        if let Ok(config) = Config::load(config_file) {
            warn(&config, node.status().await.ok().as_ref(), keys).await;
        }
    };

    if prompt.is_attended() {
        show_warning().await;
        return disable().await;
    }
    let outcome = disable().await;
    show_warning().await;
    outcome
}

/// Warns about each of these keys that is pending. `status` is that of the running node, if any.
pub(crate) async fn warn(config: &Config, status: Option<&Status>, keys: &[PublicKeyHash]) {
    if keys.is_empty() {
        return;
    }

    for (key, cycle) in activation_cycles(config, status).await {
        if keys.contains(&key) {
            output::danger(&format!(
                "the chain will activate {key} for your baker in cycle {cycle}. If no signer has it \
                 enabled by then, baking can stop, so keep its offline copy. To cancel the switch, \
                 see {}.",
                manual::section("uninstall", "Back out of a migration")
            ));
        }
    }
}

/// Prefers octez-node's answer, because the node takes minutes to notice a registration.
async fn activation_cycles(
    config: &Config,
    status: Option<&Status>,
) -> BTreeMap<PublicKeyHash, u32> {
    let registered = look_up_configured_baker(config).await;
    let refreshed_delegate = config.baker.filter(|_| registered.is_some());

    let remembered = status
        .into_iter()
        .flat_map(|status| &status.keys)
        .filter_map(|key| Some((key.key, key.activation?)))
        .filter(|(_, activation)| Some(activation.delegate) != refreshed_delegate)
        .map(|(key, activation)| (key, activation.cycle));
    let current = registered
        .into_iter()
        .flatten()
        .filter_map(|key| Some((key.hash, key.pending?)));
    remembered.chain(current).collect()
}

async fn look_up_configured_baker(config: &Config) -> Option<Vec<DelegateKey>> {
    let lookup = config.octez_node.as_ref()?.delegate_keys(config.baker?);
    let Ok(Ok(keys)) = timeout(LOOKUP_TIMEOUT, lookup).await else {
        output::warning(
            "octez-node did not list your baker's keys, so Quorate may not know which are pending",
        );
        return None;
    };
    Some(keys)
}
