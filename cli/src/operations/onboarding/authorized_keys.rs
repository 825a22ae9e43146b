//! Chooses the [authorized keys](rules::state::Policy::authorized_keys), with which a baker
//! authenticates its requests, in the commands that start from a baker.
//!
//! Two kinds of key appear here. A *baking key* is one that the cluster signs with. Its policy
//! lists its authorized keys, whose secrets stay in the bakers' wallets. An empty list turns
//! authentication off.
//!
//! Octez fetches a single list of authorized keys for the whole cluster, and signs every request
//! with the first one that it finds in its wallet. All the baking keys of one baker must therefore
//! accept the same authorized key, and either every baker authenticates or none does.
//!
//! **Invariant:** nobody gains access on a silent guess, and doubt never turns authentication off.

mod old_signer;
mod other_bakers;

use std::path::PathBuf;

use node::admin::KeyReports;
use node::exit::ExitError;
use status::phrasing::join_with_and;
use tezos::{PublicKey, PublicKeyHash};

use super::baker::Baker;
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::key_policy::shared_clients::unaccepted;
use crate::local::machine::Machine;
use crate::operations::connect;
use crate::operations::key::defaults::authorized_keys::{
    Syntax, are_needed, ask, inherited, omission_error, raise_doubt,
};
use crate::ui::{Prompt, output};

/// What one source of authorized keys contributes.
enum Contribution {
    /// The list is empty if the source doesn't use authentication.
    Keys(Vec<PublicKey>),
    /// The source uses authentication, but the operator has to supply the key.
    Declined,
}

/// Chooses the authorized keys for `baker.keys`, the baking keys that are about to be enrolled,
/// when the operator hasn't named any.
///
/// The result combines two sources. The first is the octez-signer that is being replaced, so that
/// migrating doesn't drop its protection. The second is the enabled keys' policies, so that the baker
/// can keep authenticating as it does now.
///
/// `predecessors` are the baking keys that are already enabled for this same baker, and
/// `secret_key_files` has the values of `--secret-key-file`.
pub(super) async fn infer(
    machine: &Machine,
    reports: &KeyReports,
    baker: &Baker,
    predecessors: &[PublicKeyHash],
    secret_key_files: &[PathBuf],
    prompt: Prompt,
) -> Result<Vec<PublicKey>> {
    // The baker's own keys say who bakes for it, so another baker's list is no guide then.
    let inherited = if predecessors.is_empty() {
        other_bakers::inherit(reports, baker, prompt)?
    } else {
        Contribution::Keys(inherited(predecessors, reports).unwrap_or_default())
    };
    let adopted = old_signer::adopt(baker, secret_key_files, prompt)?;

    let mut keys = Vec::new();
    let mut was_declined = false;
    for contribution in [adopted, inherited] {
        match contribution {
            Contribution::Keys(contributed) => keys.extend(contributed),
            Contribution::Declined => was_declined = true,
        }
    }

    // A key may have been disabled because its baker was compromised, so we can't inherit from
    // it. But ignoring it could lock an honest baker out, or turn authentication off.
    let retired = other_bakers::retired_keys(reports).find(|key| !keys.contains(key));
    let baking_keys = [baker.hashes(), vec![baker.address]].concat();
    if let Some(retired) = retired.filter(|_| predecessors.is_empty()) {
        let doubt = format!(
            "{retired} is authorized only for a disabled key, so new keys do not inherit it. Use \
             it again only if you still trust its baker host."
        );
        raise_doubt(&doubt, prompt)?;
        keys.extend(ask(&baking_keys).await?);
    } else if keys.is_empty() && (was_declined || must_choose(machine, reports, prompt).await?) {
        if !prompt.is_attended() {
            return Err(omission_error(&baker.hashes(), Syntax::Options));
        }
        match offer_local_wallet(machine, prompt).await? {
            Some(key) => keys.push(key),
            None => keys.extend(ask(&baking_keys).await?),
        }
    }

    keys.sort_by_key(PublicKey::hash);
    keys.dedup();
    Ok(keys)
}

/// A terminal proposes authentication for a cluster's first key, even if it isn't needed yet.
async fn must_choose(machine: &Machine, reports: &KeyReports, prompt: Prompt) -> Result<bool> {
    let is_first_key = reports.keys.iter().all(|key| key.enrolled.is_none());
    if is_first_key && prompt.is_attended() {
        return Ok(true);
    }
    are_needed(&machine.admin_client()?).await
}

/// The guided commands never edit a policy, so they refuse an `--authorized-key` that one of the enabled
/// `baking_keys`, which are all of one baker, doesn't accept.
pub(crate) fn check_not_ignored(
    given: &[Option<PublicKey>],
    baking_keys: &[PublicKeyHash],
    reports: &KeyReports,
) -> Result<()> {
    let enabled: Vec<_> = baking_keys
        .iter()
        .filter_map(|key| {
            Some((
                *key,
                &reports.enrolled(*key).filter(|key| key.enabled)?.policy,
            ))
        })
        .collect();
    let missing = unaccepted(&Vec::from_iter(given.iter().flatten()), &enabled);
    let Some(&(_, client)) = missing.first() else {
        return Ok(());
    };

    if enabled.iter().any(|(hash, _)| reports.has_share(*hash)) {
        return Err(ExitError::failed(format!(
            "your keys are already enrolled, and a threshold key must have only one baker. To \
             replace that baker, stop it and run `quorate key trust KEY --authorized-key {client}` on \
             every node. Then run `quorate key edit KEY --authorized-key {client}` for each of its \
             keys."
        )));
    }

    let keys = missing.iter().filter(|(_, lacking)| *lacking == client);
    let keys = Vec::from_iter(keys.map(|(key, _)| key.to_string())).join(" ");
    Err(ExitError::failed(format!(
        "your keys are already enrolled. To add this authorized key, run `quorate key edit {keys} \
         --add-authorized-key {client}`. If you have revoked it, update this command instead."
    )))
}

/// Says who will be able to request signatures.
pub(super) fn show(keys: &[PublicKey]) {
    if !keys.is_empty() {
        // The operator pasted the public key, but other screens show its hash.
        let names = join_with_and(keys.iter().map(|key| format!("{key} ({})", key.hash())));
        output::paragraph(&format!("Only {names} can request signatures."));
    } else {
        output::paragraph(
            "Request authentication is off: anyone who can reach a node can request signatures.",
        );
    }
}

/// Spares the operator a second terminal if this node is also the baker host.
async fn offer_local_wallet(machine: &Machine, prompt: Prompt) -> Result<Option<PublicKey>> {
    // A node with its own `--config` is often a trial, which must leave the real baker alone.
    if !machine.uses_standard_paths() {
        return Ok(None);
    }

    let inventory = connect::collect_inventory(machine);
    let clients = inventory.clients();
    let client = match WalletClient::only_baker(&clients) {
        Ok(client) if client.has_baker() && client.commands.unrunnable_reason.is_none() => client,
        Ok(_) | Err(_) => return Ok(None),
    };

    let question = format!(
        "\nTo keep anyone else from requesting signatures, your baker authenticates with an \
         authorized key. Is {} its wallet?",
        client.wallet.dir.display()
    );
    if !prompt.ask_yes_no(&question)? {
        return Ok(None);
    }
    connect::authorized_key::obtain(client, prompt)
        .await
        .map(Some)
}
