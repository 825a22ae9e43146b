//! Judges whether this host may have bakers that `connect` won't connect, and that could therefore still
//! need their old signer.

use std::path::Path;

use crate::baker_host::client::WalletClient;
use crate::baker_host::connection::Connection;
use crate::baker_host::inventory::HostInventory;
use crate::local::wallets::{AUTHORIZED_KEY_ALIAS, SigningMethod, real_path};

/// Returns whether a baker could be using a wallet that we haven't seen.
pub(super) fn may_miss_baker(
    inventory: &HostInventory,
    selected: &[WalletClient<'_>],
    is_named: bool,
) -> bool {
    if !inventory.gaps.is_empty() {
        return true;
    }

    // A wallet that the operator names, and that no known baker uses, must be the hidden one's.
    let names_hidden_baker = is_named && !selected.iter().any(WalletClient::has_baker);
    if inventory.unidentified_baker_count() > usize::from(names_hidden_baker) {
        return true;
    }

    // A baker that runs with an empty wallet must be getting its keys from somewhere else.
    let is_implausible = |client: &WalletClient<'_>| {
        client.running_bakers().next().is_some()
            && client
                .aliases
                .iter()
                .all(|alias| alias.name == AUTHORIZED_KEY_ALIAS)
    };
    !is_named && selected.iter().any(is_implausible)
}

/// Returns whether a baker outside the `selected` wallets may depend on another signer for one of
/// the cluster's keys.
pub(super) fn leaves_baker_behind(
    inventory: &HostInventory,
    connection: &Connection,
    selected: &[WalletClient<'_>],
) -> bool {
    let is_selected = |dir: &Path| {
        selected
            .iter()
            .any(|client| real_path(&client.wallet.dir) == real_path(dir))
    };
    if inventory
        .uninspected_bakers()
        .iter()
        .any(|baker| !baker.wallet.as_deref().is_some_and(is_selected))
    {
        return true;
    }

    let frontend = connection.frontend();
    let may_use_other_signer = |client: &WalletClient<'_>| {
        let is_stale = client.has_stale_baker();
        client.aliases.iter().any(|alias| {
            connection.record.keys.contains(&alias.key)
                && matches!(alias.signing_method, SigningMethod::Remote { .. })
                && (is_stale || !frontend.serves(alias))
        })
    };
    inventory
        .clients()
        .iter()
        .filter(|client| client.is_in_use() && !is_selected(&client.wallet.dir))
        .any(may_use_other_signer)
}
