//! Decides whether a new baker shares the authorized keys that the cluster already uses.
//!
//! That is right if one host bakes for every delegate. If each has its own host, it would let one
//! baker request signatures with another's key.

use node::admin::KeyReports;
use rules::state::Policy;
use status::phrasing::join_with_and;
use tezos::{PublicKey, PublicKeyHash};

use super::{Contribution, raise_doubt};
use crate::Result;
use crate::operations::onboarding::baker::Baker;
use crate::ui::Prompt;

pub(super) fn inherit(reports: &KeyReports, baker: &Baker, prompt: Prompt) -> Result<Contribution> {
    let mut enabled = enabled_policies(reports);
    let Some((first, policy)) = enabled.next() else {
        return Ok(Contribution::Keys(Vec::new()));
    };
    let address = baker.address;

    let hashes = policy.authorized_key_hashes();
    if let Some((second, _)) = enabled.find(|(_, other)| other.authorized_key_hashes() != hashes) {
        let doubt = format!(
            "{first} and {second} have different authorized keys, so Quorate cannot tell which \
             host bakes for {address}."
        );
        raise_doubt(&doubt, prompt)?;
        return Ok(Contribution::Declined);
    }
    if hashes.is_empty() {
        return Ok(Contribution::Keys(Vec::new()));
    }

    let names = join_with_and(&policy.authorized_keys);
    let doubt = format!(
        "The host that bakes with {first} authenticates with {names}, but {address} may have its \
         own host."
    );
    raise_doubt(&doubt, prompt)?;
    if !prompt.ask_yes_no(&format!("Does that same host bake for {address}?"))? {
        return Ok(Contribution::Declined);
    }
    Ok(Contribution::Keys(policy.authorized_keys.clone()))
}

/// Returns the authorized keys that only disabled keys accept.
pub(super) fn retired_keys(reports: &KeyReports) -> impl Iterator<Item = &PublicKey> {
    let is_in_use =
        |key| enabled_policies(reports).any(|(_, policy)| policy.authorized_keys.contains(key));

    reports
        .keys
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .flat_map(|key| &key.policy.authorized_keys)
        .filter(move |key| !is_in_use(key))
}

fn enabled_policies(reports: &KeyReports) -> impl Iterator<Item = (PublicKeyHash, &Policy)> {
    reports.keys.iter().filter_map(|key| {
        let enrolled = key.enrolled.as_ref().filter(|enrolled| enrolled.enabled)?;
        Some((key.public_key_hash, &enrolled.policy))
    })
}
