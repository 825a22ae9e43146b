//! Chooses the [authorized keys](rules::state::Policy::authorized_keys), with which a baker
//! authenticates its requests.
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
use node::exit::{Exit, ExitError};
use rules::state::Policy;
use status::manual;
use status::phrasing::join_with_and;
use tezos::PublicKey;

use super::baker::Baker;
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::local::machine::Machine;
use crate::operations::key::parse;
use crate::operations::{connect, next_steps};
use crate::ui::{Prompt, output, prompt};

const UNAUTHENTICATED: &str =
    "Request authentication is off: anyone who can reach a node can request signatures.";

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
/// Except for a threshold key, the result combines two sources. The first is the octez-signer that
/// is being replaced, so that migrating doesn't drop its protection. The second is the enabled
/// keys' policies, so that the baker can keep authenticating as it does now.
///
/// `predecessor` is the policy of a baking key that is already enabled for this same baker,
/// normally its active consensus key. `secret_key_files` has the values of `--secret-key-file`.
pub(super) async fn infer(
    machine: &Machine,
    reports: &KeyReports,
    baker: &Baker,
    predecessor: Option<&Policy>,
    secret_key_files: &[PathBuf],
    prompt: Prompt,
) -> Result<Vec<PublicKey>> {
    // A threshold key signs only for the bakers that the nodes were told to trust. One such
    // key decides for all of `baker.keys`, because they must accept the same authorized key.
    if let Some(key) = baker.keys.iter().find(|key| reports.has_share(key.hash)) {
        return Ok(reports.share_authorized_keys(key.hash).to_vec());
    }

    // A predecessor says exactly who bakes for this baker, even if its list is empty.
    let inherited = match predecessor {
        Some(policy) => Contribution::Keys(policy.authorized_keys.clone()),
        None => other_bakers::inherit(reports, baker, prompt)?,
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
    if let Some(retired) = retired.filter(|_| predecessor.is_none()) {
        let doubt = format!(
            "{retired} is authorized only for a disabled key, so new keys do not inherit it. Use \
             it again only if you still trust its baker host."
        );
        raise_doubt(&doubt, prompt)?;
        keys.extend(ask(baker).await?);
    } else if keys.is_empty() {
        // After the cluster's first baking key, we don't propose authentication on our own, because
        // turning it on would lock out the bakers that have no authorized key.
        let is_first_key = reports.keys.iter().all(|key| key.enrolled.is_none());
        if was_declined || (is_first_key && prompt.is_attended()) {
            match offer_local_wallet(machine, prompt).await? {
                Some(key) => keys.push(key),
                None => keys.extend(ask(baker).await?),
            }
        }
    }

    keys.sort_by_key(PublicKey::hash);
    keys.dedup();
    Ok(keys)
}

/// Says who will be able to request signatures.
///
/// `is_deliberate` means that the operator has passed `--authorized-key`, perhaps as `none`, or is
/// at the terminal to read this. Otherwise, a script may be leaving authentication off by accident,
/// so an empty list gets a prominent warning.
pub(super) fn show(keys: &[PublicKey], is_deliberate: bool) {
    if !keys.is_empty() {
        // The operator pasted the public key, but other screens show its hash.
        let names = join_with_and(keys.iter().map(|key| format!("{key} ({})", key.hash())));
        output::paragraph(&format!("Only {names} can request signatures."));
    } else if is_deliberate {
        output::paragraph(UNAUTHENTICATED);
    } else {
        // This can't be an error, because scripts for earlier versions don't pass the option.
        output::danger(&format!(
            "{UNAUTHENTICATED} See `--authorized-key`, and {}.",
            manual::section("signing-policies", "Request authentication")
        ));
    }
}

/// Explains why the operator is about to be asked. A script fails instead, because `--yes` doesn't
/// say who should have access.
fn raise_doubt(doubt: &str, prompt: Prompt) -> Result<()> {
    if !prompt.is_attended() {
        return Err(ExitError::new(
            Exit::Config,
            format!(
                "no key was enrolled.\n\
                 {doubt}\n\
                 To choose who can request signatures, add --authorized-key PUBLIC_KEY. To get \
                 that key, run `quorate connect --request-key` on the baker host."
            ),
        ));
    }

    output::paragraph(&format!("\n{doubt}"));
    Ok(())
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

/// Asks for a public key. The pair is created on the baker host, so that no node sees its secret.
async fn ask(baker: &Baker) -> Result<Option<PublicKey>> {
    next_steps::show_command(
        "\nTo keep anyone else from requesting signatures, your baker authenticates with an \
         authorized key. Install Quorate on the baker host, and create one there:",
        "quorate connect --request-key",
    );

    prompt::ask(
        "\nAuthorized key (edpk...)",
        None,
        "--authorized-key PUBLIC_KEY",
        async |text| parse_answer(text, baker),
    )
    .await
}

/// Returns `None` if the operator declines authentication. A baking key or the manager key is
/// refused, because an authorized key's secret has to be on the baker host.
fn parse_answer(text: &str, baker: &Baker) -> Result<Option<PublicKey>> {
    let key = parse::list_item::<PublicKey>(text).map_err(|error| {
        ExitError::failed(format!(
            "{error}.\nPaste the key that the command printed, or type none to skip authentication."
        ))
    })?;

    if let Some(hash) = key.as_ref().map(PublicKey::hash)
        && (hash == baker.address || baker.hashes().contains(&hash))
    {
        return Err(ExitError::failed(format!(
            "{hash} is one of your baking keys.\nCreate a separate key for authentication."
        )));
    }
    Ok(key)
}
