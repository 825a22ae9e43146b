//! Decides who can request signatures if a command names no
//! [authorized keys](rules::state::Policy::authorized_keys).
//!
//! **Invariant:** an omitted list never opens a key to the network. If the key has no list of its
//! [`own`], and [inherits](inherited) none, a terminal asks and a script fails.

use node::admin::KeyReports;
use node::exit::{Exit, ExitError};
use status::phrasing::join_with_and;
use tezos::{PublicKey, PublicKeyHash};

use crate::Result;
use crate::local::AdminClient;
use crate::operations::key::parse;
use crate::ui::{Prompt, output, prompt};

const CREATE_COMMAND: &str = "quorate connect --request-key";

/// Where a script names its authorized keys.
#[derive(Clone, Copy)]
pub(crate) enum Syntax {
    Options,
    KeysFile,
}

/// Returns the list that a key already has, in its policy or with its share.
pub(crate) fn own(key: PublicKeyHash, reports: &KeyReports) -> Option<Vec<PublicKey>> {
    let enrolled = reports
        .chosen_policy(key)
        .map(|policy| policy.authorized_keys.clone());

    // A threshold key signs only for the bakers that its shares trust, so it needs their list.
    if reports.has_share(key) && enrolled.as_ref().is_none_or(Vec::is_empty) {
        return Some(reports.share_authorized_keys(key).to_vec());
    }
    enrolled
}

/// Returns the list for a baker's new key, given the keys that the baker already has.
///
/// A key may have been disabled because its baker host was compromised, so it passes nothing on.
pub(crate) fn inherited(
    baker_keys: &[PublicKeyHash],
    reports: &KeyReports,
) -> Option<Vec<PublicKey>> {
    baker_keys
        .iter()
        .filter(|key| reports.enrolled(**key).is_some_and(|key| key.enabled))
        .filter_map(|key| Some(reports.chosen_policy(*key)?.authorized_keys.clone()))
        .find(|list| !list.is_empty())
}

/// Returns whether other machines can reach a signer API of this cluster.
pub(crate) async fn are_needed(node: &AdminClient) -> Result<bool> {
    Ok(!node.status().await?.is_loopback_only)
}

/// Returns the error for a script that has named no authorized keys for `keys`.
pub(crate) fn omission_error(keys: &[PublicKeyHash], syntax: Syntax) -> ExitError {
    let doubt = format!(
        "Without an authorized key, anyone who can reach a node could request signatures for {}.",
        join_with_and(keys)
    );
    undecided_error(&doubt, syntax)
}

/// Explains why the operator is about to be asked. A script fails instead, because `--yes` doesn't
/// say who should have access.
pub(crate) fn raise_doubt(doubt: &str, prompt: Prompt) -> Result<()> {
    if !prompt.is_attended() {
        return Err(undecided_error(doubt, Syntax::Options));
    }

    output::paragraph(&format!("\n{doubt}"));
    Ok(())
}

fn undecided_error(doubt: &str, syntax: Syntax) -> ExitError {
    let (one_key, anyone) = match syntax {
        Syntax::Options => ("--authorized-key PUBLIC_KEY", "--authorized-key none"),
        Syntax::KeysFile => (
            r#"authorized_keys = ["PUBLIC_KEY"]"#,
            "authorized_keys = []",
        ),
    };
    ExitError::new(
        Exit::Config,
        format!(
            "no key was enrolled.\n\
             {doubt}\n\
             To get your baker's authorized key, run `{CREATE_COMMAND}` on the baker host. Then \
             add `{one_key}`. To accept requests from anyone instead, add `{anyone}`."
        ),
    )
}

/// Asks for a public key, and returns `None` if the operator declines authentication. The pair is
/// created on the baker host, so that no node sees its secret.
pub(crate) async fn ask(baking_keys: &[PublicKeyHash]) -> Result<Option<PublicKey>> {
    output::command(
        "\nTo keep anyone else from requesting signatures, your baker authenticates with an \
         authorized key. Install Quorate on the baker host, and create one there:",
        CREATE_COMMAND,
    );

    prompt::ask(
        "\nAuthorized key (edpk...)",
        None,
        "--authorized-key PUBLIC_KEY",
        async |text| parse_answer(text, baking_keys),
    )
    .await
}

/// A baking key is refused, because an authorized key's secret has to be on the baker host.
fn parse_answer(text: &str, baking_keys: &[PublicKeyHash]) -> Result<Option<PublicKey>> {
    let key = parse::list_item::<PublicKey>(text).map_err(|error| {
        ExitError::failed(format!(
            "{error}.\nPaste the key that the command printed, or type none to skip authentication."
        ))
    })?;

    if let Some(hash) = key.as_ref().map(PublicKey::hash)
        && baking_keys.contains(&hash)
    {
        return Err(ExitError::failed(format!(
            "{hash} is one of your baking keys.\nCreate a separate key for authentication."
        )));
    }
    Ok(key)
}
