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
use crate::local::wallets::Wallet;
use crate::operations::key::parse;
use crate::operations::{connect, next_steps};
use crate::ui::{Prompt, output, prompt};

const UNAUTHENTICATED: &str =
    "Request authentication is off: anyone who can reach a node can request signatures.";

/// Chooses the authorized keys for `baker.keys`, the baking keys that are about to be enrolled,
/// when the operator hasn't named any.
///
/// Except for a threshold key, the result combines two sources. The first is any local octez-signer
/// with these baking keys, so that migrating doesn't drop their protection. The second is the
/// enabled keys' policies, so that the baker can keep authenticating as it does now.
///
/// `predecessor` is the policy of a baking key that is already enabled for this same baker,
/// normally its active consensus key.
pub(super) async fn infer(
    machine: &Machine,
    reports: &KeyReports,
    baker: &Baker,
    predecessor: Option<&Policy>,
    prompt: Prompt,
) -> Result<Vec<PublicKey>> {
    // A threshold key signs only for the bakers that the nodes were told to trust. One such
    // key decides for all of `baker.keys`, because they must accept the same authorized key.
    if let Some(key) = baker.keys.iter().find(|key| reports.has_share(key.hash)) {
        return Ok(reports.share_authorized_keys(key.hash).to_vec());
    }

    // An octez-signer's base directory counts as a wallet. Ordinary wallets contribute nothing.
    let mut keys = Vec::new();
    for wallet in Wallet::discover() {
        if belongs_to(&wallet, baker) {
            keys.extend(read_from_wallet(&wallet)?);
        }
    }

    let enrolled: Vec<_> = reports
        .keys
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .collect();
    // Ask only if no old signer has supplied the answer, and only for the cluster's first baking
    // key. After that, authentication is already on or off, and turning it on here would lock out
    // the bakers that have no authorized key.
    if prompt.is_attended() && keys.is_empty() && enrolled.is_empty() {
        match offer_local_wallet(machine, prompt).await? {
            Some(key) => keys.push(key),
            None => keys.extend(ask(baker).await?),
        }
    }

    // A predecessor says exactly who bakes for this baker, even if its list is empty, and the other
    // policies could only add other bakers' authorized keys. Without one, we can't tell which
    // authorized key this baker has, so we accept all of those that are in use.
    if let Some(predecessor) = predecessor {
        keys.extend_from_slice(&predecessor.authorized_keys);
    } else {
        for key in enrolled.iter().filter(|key| key.enabled) {
            keys.extend_from_slice(&key.policy.authorized_keys);
        }

        // A key may have been disabled because its baker was compromised, so we can't inherit from
        // it. But ignoring it could lock an honest baker out, or turn authentication off.
        let retired = enrolled
            .iter()
            .flat_map(|key| &key.policy.authorized_keys)
            .find(|key| !keys.contains(key));
        if let Some(retired) = retired {
            keys.extend(ask_instead_of_inheriting(retired, baker, prompt).await?);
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

/// Returns whether a wallet lists one of the baking keys. An unreadable wallet doesn't count,
/// because we search the whole machine and it may be unrelated.
fn belongs_to(wallet: &Wallet, baker: &Baker) -> bool {
    let hashes = baker.hashes();
    wallet
        .aliases()
        .iter()
        .flatten()
        .any(|alias| hashes.contains(&alias.key))
}

/// Reads octez-signer's authorized keys from its base directory.
///
/// A missing file is normal, because only a signer that uses authentication has one. A damaged or
/// unreadable file is an error, because skipping it could turn authentication off.
fn read_from_wallet(wallet: &Wallet) -> Result<Vec<PublicKey>> {
    let file = wallet.dir.join("authorized_keys");
    if matches!(file.try_exists(), Ok(false)) {
        return Ok(Vec::new());
    }

    // The parser's message can quote the file, which the wallet's owner could link to a secret.
    parse::read_authorized_keys(&file).map_err(|_reason| {
        ExitError::failed(format!(
            "{} is damaged or unreadable, so the old signer's authorized keys are unknown. Repair \
             the file, or pass `--authorized-key PUBLIC_KEY` (`none` turns authentication off)",
            file.display()
        ))
    })
}

async fn ask_instead_of_inheriting(
    retired: &PublicKey,
    baker: &Baker,
    prompt: Prompt,
) -> Result<Option<PublicKey>> {
    let reason = format!(
        "{retired} is authorized only for a disabled key, so new keys do not inherit it. Use it \
         again only if you still trust its baker host."
    );
    if !prompt.is_attended() {
        return Err(ExitError::new(
            Exit::Config,
            format!(
                "no key was enrolled.\n\
                 {reason}\n\
                 To choose who can request signatures, add --authorized-key PUBLIC_KEY."
            ),
        ));
    }

    output::paragraph(&format!("\n{reason}"));
    ask(baker).await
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
        Ok(client) if client.has_baker() && client.unrunnable_reason.is_none() => client,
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
