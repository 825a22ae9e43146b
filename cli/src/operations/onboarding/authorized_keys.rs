//! Finds the keys that must sign the requests of a baker, or asks for one.

use node::exit::ExitError;
use rules::state::Policy;
use status::words::and;
use tezos::PublicKey;

use super::baker::Baker;
use crate::Result;
use crate::local::machine::Machine;
use crate::local::wallets::Wallet;
use crate::operations::parse::{authorized_keys, item};
use crate::ui::output::note;
use crate::ui::{Prompt, prompt};

const EVERYBODY: &str = "Everybody who reaches a node may ask for signatures.";

fn of_wallet(wallet: &Wallet) -> Option<Box<[PublicKey]>> {
    authorized_keys(wallet.0.join("authorized_keys").to_str()?).ok()
}

/// Returns the keys that must sign requests. A new key is as closed as it was, or as the other keys here are: octez
/// gets one list for the whole cluster. For the first key of a cluster, this asks a person. Scripts for earlier
/// versions name none, so they only get a warning.
pub(crate) async fn authorized(
    machine: &Machine,
    baker: &Baker,
    predecessors: &[Policy],
    given: &[Option<PublicKey>],
    prompt: Prompt,
) -> Result<Vec<PublicKey>> {
    let may_ask = prompt.is_attended();
    let reports = machine.node()?.keys().await?;
    let mut keys: Vec<_> = given.iter().flatten().cloned().collect();
    if let Some(shared) = baker
        .keys
        .iter()
        .find(|key| given.is_empty() && reports.is_shared(key.hash))
    {
        keys = reports.bakers_of(shared.hash).to_vec();
    } else if given.is_empty() {
        let has_key = |wallet: &&Wallet| {
            baker.keys.iter().any(|key| {
                wallet
                    .aliases()
                    .iter()
                    .flatten()
                    .any(|it| it.key == key.hash)
            })
        };
        keys.extend(
            Wallet::here()
                .iter()
                .filter(has_key)
                .filter_map(of_wallet)
                .flatten(),
        );
        let mut policies = reports
            .keys
            .into_iter()
            .filter_map(|key| key.enrolled)
            .peekable();
        if may_ask && keys.is_empty() && policies.peek().is_none() {
            keys.extend(ask(baker).await?);
        }
        match predecessors.first() {
            // The cluster's other keys may belong to other bakers.
            Some(predecessor) => keys.extend_from_slice(&predecessor.authorized_keys),
            None => keys.extend(policies.flat_map(|policy| policy.policy.authorized_keys)),
        }
        keys.sort_by_key(PublicKey::hash);
        keys.dedup();
    }
    note(&match keys.is_empty() {
        true if may_ask || !given.is_empty() => EVERYBODY.to_owned(),
        true => format!(
            "WARNING: {EVERYBODY}\nSee \"Request authentication\" in funds.md, and `--authorized-key`."
        ),
        false => format!(
            "Only {} may ask for signatures.",
            and(keys.iter().map(PublicKey::hash))
        ),
    });
    Ok(keys)
}

/// The secret key is made on the baker's machine, so that no node ever has it.
async fn ask(baker: &Baker) -> Result<Option<PublicKey>> {
    note(
        "\nYour baker signs its requests, so that nobody else gets signatures.\n\
         On its machine, install Quorate, and create a key for that:\n\n    quorate connect --request-key\n",
    );
    let read = async |text: &str| {
        let next = "Paste what that command has printed. Type none to let everybody ask.";
        let key = item(text).map_err(|what| ExitError::failed(format!("{what}.\n{next}")))?;
        key.iter().try_for_each(|key| check(key, baker))?;
        Ok(key)
    };
    prompt::ask(
        "Its public key (edpk...)",
        None,
        "--authorized-key PUBLIC_KEY",
        read,
    )
    .await
}

fn check(key: &PublicKey, baker: &Baker) -> Result<()> {
    match baker.address == key.hash() || baker.hashes().contains(&key.hash()) {
        true => Err(ExitError::failed(format!(
            "{} is a key of your baker. Create another one to sign its requests.",
            key.hash()
        ))),
        false => Ok(()),
    }
}
