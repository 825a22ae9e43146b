//! Warns about key changes that are allowed, but would cost a baker signatures or expose its
//! funds.

use std::collections::{BTreeMap, BTreeSet};

use node::admin::KeyReports;
use rules::command::OperatorCommand;
use rules::cost::{Permission, Risk, costliest};
use rules::state::{EnrolledKey, KeyRole, State};
use status::manual;
use status::phrasing::join_with_and;
use tezos::{Curve, Kind, OperationName};

use super::plan;
use super::shared_clients::unaccepted;

/// Returns the warnings that would apply after these commands and don't apply already.
///
/// Warnings are compared by their text. In the checks below, `reports` always describes the keys
/// before the commands, so checks for a change find nothing in the first pass. A command that
/// would be refused is ignored here, because committing it reports the refusal.
pub fn caused_by<'a>(
    reports: &KeyReports,
    commands: impl IntoIterator<Item = &'a OperatorCommand>,
) -> Vec<String> {
    let current = plan::to_state(reports);
    let before = BTreeSet::from_iter(warnings_for(reports, &current));

    let mut state = current.clone();
    for command in commands {
        plan::apply(&mut state, command);
    }

    let mut after = warnings_for(reports, &state);
    after.retain(|warning| !before.contains(warning));
    after.extend(multisig_keys_that_would_bake(&current, &state));
    after
}

fn warnings_for(reports: &KeyReports, state: &State) -> Vec<String> {
    let enabled: Vec<_> = state
        .keys
        .values()
        .filter(|key| !key.is_stopped())
        .collect();

    let mut warnings = Vec::new();
    warnings.extend(missing_companion(&enabled));
    warnings.extend(open_keys(&enabled));
    warnings.extend(inconsistent_authorized_keys(reports, &enabled));
    warnings.extend(enabled.iter().copied().filter_map(duplicate_authorized_key));
    for key in &enabled {
        warnings.extend(incomplete_voting_policy(reports, key));
        warnings.extend(costly_operation(reports, key));
        warnings.extend(dropped_kinds(reports, key));
    }
    warnings.extend(
        enabled
            .iter()
            .flat_map(|key| threshold_key_limits(reports, key)),
    );
    warnings.extend(dropped_chains(reports, state));
    warnings
}

/// An attestation with DAL content needs a second signature from the companion key, or Octez drops
/// it entirely. Only the chain knows which keys belong together, so we can only compare counts.
fn missing_companion(keys: &[&EnrolledKey]) -> Option<String> {
    let (companions, attesters): (Vec<_>, Vec<_>) = keys
        .iter()
        .copied()
        .filter(|key| key.public_key.curve() == Curve::Bls12_381)
        .filter(|key| key.policy.kinds.contains(&Kind::Attestation))
        .partition(|key| key.policy.role == KeyRole::Companion);
    if companions.len() >= attesters.len() {
        return None;
    }

    let affected = if companions.is_empty() {
        join_hashes(&attesters)
    } else {
        format!("one of {}", join_hashes(&attesters))
    };
    Some(format!(
        "no companion key is enabled for {affected}. Without one, a tz4 baker misses most \
         attestations. If the cluster doesn't have the companion key, import it, and enroll both \
         keys together: `quorate key enroll KEY --companion tz4...`. If KEY is already enrolled, \
         run `quorate key enroll tz4... --role companion --chain CHAIN=LEVEL`, where LEVEL is one \
         above the last level that the old signer signed"
    ))
}

/// Octez fetches a single list of authorized keys from a signer, so this concerns the whole cluster.
fn open_keys(keys: &[&EnrolledKey]) -> Option<String> {
    let (open, authenticated): (Vec<_>, Vec<_>) = keys
        .iter()
        .copied()
        .partition(|key| key.policy.authorized_keys.is_empty());
    if open.is_empty() || authenticated.is_empty() {
        return None;
    }

    Some(format!(
        "some keys have authorized keys, but not {}. Octez uses one list for the whole cluster, so a \
         baker stops if its wallet has no authorized key. Give each baker one: `quorate key edit KEY \
         --authorized-key PUBLIC_KEY`",
        join_hashes(&open)
    ))
}

/// Each warning names only one key, so that disabling a key never causes a new one.
fn inconsistent_authorized_keys(reports: &KeyReports, keys: &[&EnrolledKey]) -> Vec<String> {
    // A key whose baker is unknown is probably the only baker's.
    let bakers: BTreeSet<_> = reports.keys.iter().filter_map(|key| key.delegate).collect();
    let sole_baker = bakers.first().copied().filter(|_| bakers.len() == 1);

    let mut keys_by_baker = BTreeMap::<_, Vec<_>>::new();
    for key in keys
        .iter()
        .filter(|key| !key.policy.authorized_keys.is_empty())
    {
        let hash = key.public_key.hash();
        let baker = reports.delegate(hash).or(sole_baker);
        keys_by_baker
            .entry(baker)
            .or_default()
            .push((hash, &key.policy));
    }

    let mut warnings = Vec::new();
    for keys in keys_by_baker.values() {
        let clients = keys.iter().flat_map(|(_, policy)| &policy.authorized_keys);
        let clients: BTreeMap<_, _> = clients.map(|client| (client.hash(), client)).collect();
        let missing = unaccepted(&Vec::from_iter(clients.into_values()), keys);
        for key in BTreeSet::from_iter(missing.into_iter().map(|(key, _)| key)) {
            warnings.push(format!(
                "{key} lacks an authorized key that another key accepts. The keys of one baker must \
                 not have different authorized keys, because Octez authenticates every request with \
                 the first one in its wallet"
            ));
        }
    }
    warnings
}

fn duplicate_authorized_key(key: &EnrolledKey) -> Option<String> {
    if key.policy.authorized_key_hashes().len() == key.policy.authorized_keys.len() {
        return None;
    }
    Some(format!(
        "{} lists the same authorized key twice. Two bakers that share an authorized key can harm \
         consensus. Give the second baker an empty wallet, and run `quorate connect` on its host",
        key.public_key.hash()
    ))
}

fn costly_operation(reports: &KeyReports, key: &EnrolledKey) -> Option<String> {
    let hash = key.public_key.hash();
    // A threshold key signs no operations, whatever its policy says.
    if reports.has_share(hash) {
        return None;
    }

    // Turning authentication off also exposes the operations that were already allowed.
    let is_open = key.policy.authorized_keys.is_empty();
    let before = reports
        .enrolled(hash)
        .filter(|before| before.enabled && (!is_open || before.policy.authorized_keys.is_empty()));
    let is_new =
        |name: &OperationName| before.is_none_or(|before| !before.policy.operations.contains(name));

    let operation = costliest(key.policy.operations.iter().copied().filter(is_new))?;
    let Risk { cost, abuse } = Permission::Operation(operation).risk();
    if !cost.can_spend() {
        return None;
    }

    let page = manual::page("signing-policies");
    if is_open {
        return Some(format!(
            "{hash} will allow `{operation}` while request authentication is off, so anyone who \
             can reach a node can {abuse}. Give it an authorized key first (see {page})"
        ));
    }
    Some(format!(
        "{hash} will allow `{operation}`, so an attacker on the baker host could {abuse}. Allow \
         operations that can spend only while you use them (see {page})"
    ))
}

/// The state doesn't record proofs of possession, so we only know that a key could have signed one.
fn multisig_keys_that_would_bake(before: &State, after: &State) -> Vec<String> {
    let is_meant_to_bake =
        |key: &EnrolledKey| key.policy.role != KeyRole::Baker || !key.policy.kinds.is_empty();

    before
        .keys
        .iter()
        .filter(|(_, key)| key.can_prove_other_keys())
        .filter(|(hash, _)| after.keys.get(hash).is_some_and(is_meant_to_bake))
        .map(|(hash, _)| {
            format!(
                "if {hash} has ever signed a proof of possession for another public key, it must \
                 never bake, because that proof can get you slashed. Use a new key instead (see {})",
                manual::section("signing-policies", "BLS multisig accounts")
            )
        })
        .collect()
}

fn dropped_kinds(reports: &KeyReports, key: &EnrolledKey) -> Option<String> {
    let hash = key.public_key.hash();
    let before = &reports.enrolled(hash)?.policy.kinds;
    let dropped: Vec<_> = before
        .difference(&key.policy.kinds)
        .map(|kind| format!("{kind}s"))
        .collect();
    if dropped.is_empty() {
        return None;
    }
    Some(format!(
        "{hash} will stop signing {}, so a baker that uses this key will miss them",
        join_with_and(dropped)
    ))
}

fn incomplete_voting_policy(reports: &KeyReports, key: &EnrolledKey) -> Option<String> {
    let allows_operation = key.policy.operations.contains(&OperationName::Ballot);
    let allows_any_ballot = !key.policy.ballots.is_empty();
    // Removing the operation is the usual way to turn voting off.
    let is_turned_off = !allows_operation
        && reports
            .enrolled(key.public_key.hash())
            .is_some_and(|before| before.policy.operations.contains(&OperationName::Ballot));
    if allows_operation == allows_any_ballot || is_turned_off {
        return None;
    }
    Some(format!(
        "{} cannot vote; it needs both `--operation ballot` and `--ballot yay,nay,pass`. With \
         `key edit`, use `--add-operation ballot --add-ballot yay,nay,pass` instead, which keeps \
         its other operations",
        key.public_key.hash()
    ))
}

/// Whatever the policy says, a share signs only consensus messages, and only for the authorized
/// keys that its own node trusts.
fn threshold_key_limits(reports: &KeyReports, key: &EnrolledKey) -> Vec<String> {
    let hash = key.public_key.hash();
    if !reports.has_share(hash) {
        return Vec::new();
    }

    let policy = &key.policy;
    let mut warnings = Vec::new();
    if policy.role == KeyRole::Baker || !policy.operations.is_empty() {
        warnings.push(format!(
            "{hash} is a threshold key, so it cannot sign operations. Use it as a consensus or \
             companion key, with `--operation none`"
        ));
    }
    if policy.authorized_key_hashes().len() > 1 {
        warnings.push(format!(
            "{hash} is a threshold key, so run only one baker: with two, a single compromised \
             node can double sign. Keep only one authorized key"
        ));
    }

    let trusted = reports.share_authorized_keys(hash);
    let authorized = &policy.authorized_keys;
    if authorized.is_empty() || authorized.iter().any(|client| !trusted.contains(client)) {
        warnings.push(format!(
            "{hash} is a threshold key, so it signs only for keys that each node trusts. Use \
             those as its authorized keys, or first run `quorate key trust` on each node"
        ));
    }
    warnings
}

/// Finds the chains on which a key has signed recently, but that `state` no longer allows.
fn dropped_chains(reports: &KeyReports, state: &State) -> Vec<String> {
    let mut warnings = Vec::new();
    for report in &reports.keys {
        let key = report.public_key_hash;
        let (Some(before), Some(after)) = (&report.enrolled, state.keys.get(&key)) else {
            continue;
        };

        for chain in &report.active_chains {
            if let Some(level) = before.policy.chains.first_level(*chain)
                && after.policy.chains.first_level(*chain).is_none()
            {
                // Early versions allowed a first level of zero, which `--chain` no longer does.
                let level = level.get().max(1);
                warnings.push(format!(
                    "{key} has signed on {chain} in the last hour, and this change stops its \
                     baker there. To keep that chain, leave it in the list (`--chain \
                     {chain}={level}`)"
                ));
            }
        }
    }
    warnings
}

fn join_hashes(keys: &[&EnrolledKey]) -> String {
    let hashes: Vec<_> = keys
        .iter()
        .map(|key| key.public_key.hash().to_string())
        .collect();
    hashes.join(", ")
}
