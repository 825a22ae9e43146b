//! Finds changes of keys that are allowed, but cost a baker signatures or rule out a downgrade.

use node::admin::KeyReports;
use rules::command::{AUTO_FORMAT, OperatorCommand};
use rules::state::{EnrolledKey, KeyRole, SignatureMode, State};
use tezos::{Curve, Kind, OperationName};

use super::plan;
use crate::ui::output;

/// Says which bakers would lose signatures after these commands, and not before.
pub fn caused_by<'a>(
    now: &KeyReports,
    commands: impl IntoIterator<Item = &'a OperatorCommand>,
) -> Vec<String> {
    let all = |state: &State| {
        let enabled: Vec<_> = state.keys.values().filter(|key| key.enabled).collect();
        [
            missing_companions(&enabled),
            other_authorized_keys(&enabled),
            repeated_authorized_keys(&enabled),
            half_ballots(&enabled),
            shared_keys(now, &enabled),
            dropped_chains(now, state),
        ]
        .concat()
    };
    let mut state = plan::state(now);
    let before = all(&state);
    for command in commands {
        plan::apply(&mut state, command);
    }
    let mut after = all(&state);
    after.retain(|warning| !before.contains(warning));
    after
}

/// Prints a note if these commands create the first automatic key, which activates log format 4. A cluster without
/// keys is new, so it has no upgrade to roll back.
pub(crate) fn note_if_irreversible<'a>(
    now: &KeyReports,
    commands: impl IntoIterator<Item = &'a OperatorCommand>,
) {
    let modes: Vec<_> = now
        .keys
        .iter()
        .filter_map(|key| Some(key.enrolled.as_ref()?.policy.signatures))
        .collect();
    if modes.is_empty() || modes.contains(&SignatureMode::Auto) || !now.auto_signatures_available {
        return;
    }

    if commands
        .into_iter()
        .any(|command| command.format() == AUTO_FORMAT)
    {
        output::note(
            "Once any key has used `auto` signatures, no node can be downgraded to 0.7.0. If you may still need to \
             roll back, choose `recorded` signatures.",
        );
    }
}

/// octez asks the companion key for a second signature if an attestation has DAL content. Without it, the whole
/// attestation is lost. Only the chain knows which keys belong together, so this counts them.
fn missing_companions(keys: &[&EnrolledKey]) -> Vec<String> {
    let attest = keys.iter().copied().filter(|key| {
        key.public_key.curve() == Curve::Bls12_381 && key.policy.kinds.contains(&Kind::Attestation)
    });
    let (companions, others): (Vec<_>, Vec<_>) =
        attest.partition(|key| key.policy.role == KeyRole::Companion);
    if companions.len() >= others.len() {
        return Vec::new();
    }
    let which = match companions.is_empty() {
        true => names(&others),
        false => format!("one of {}", names(&others)),
    };
    vec![format!(
        "no companion key is enrolled for {which}. Without it, a tz4 baker loses most attestations. Import it too, \
         and enroll both keys together: `quorate key enroll KEY --companion tz4...`. If KEY is already enrolled, run \
         `quorate key enroll tz4... --role companion --chain CHAIN=LEVEL`, with the level after the last one that the \
         old signer has signed"
    )]
}

/// octez gets one list of authorized keys for all keys, and signs its requests with the first one in its wallet.
fn other_authorized_keys(keys: &[&EnrolledKey]) -> Vec<String> {
    let (without, with): (Vec<_>, Vec<_>) = keys
        .iter()
        .copied()
        .partition(|key| key.policy.authorized_keys.is_empty());
    let Some(first) = with.first() else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    if !without.is_empty() {
        warnings.push(format!(
            "some keys have authorized keys, but not {}. octez gets one list for the whole cluster, so a baker stops \
             if its wallet has no authorized key. Give each baker one: `quorate key edit KEY --authorized-key \
             PUBLIC_KEY`",
            names(&without)
        ));
    }
    let has_all = |one: &EnrolledKey, other: &EnrolledKey| {
        let mut clients = other.policy.authorized_keys.iter();
        clients.all(|client| one.policy.authorized_keys.contains(client))
    };
    if !with
        .iter()
        .all(|key| has_all(key, first) && has_all(first, key))
    {
        warnings.push(format!(
            "{} have different authorized keys. octez signs all requests with the first one in its wallet, so give \
             the same ones to all keys of one baker",
            names(&with)
        ));
    }
    warnings
}

fn repeated_authorized_keys(keys: &[&EnrolledKey]) -> Vec<String> {
    let repeated = keys
        .iter()
        .filter(|key| key.policy.clients().len() < key.policy.authorized_keys.len());
    let advice = "If two bakers have it, they can harm consensus; give the second an empty wallet, and run `quorate connect` there";
    repeated
        .map(|key| {
            format!(
                "{} has one authorized key twice. {advice}",
                key.public_key.hash()
            )
        })
        .collect()
}

fn half_ballots(keys: &[&EnrolledKey]) -> Vec<String> {
    let half = keys.iter().filter(|key| {
        key.policy.operations.contains(&OperationName::Ballot) == key.policy.ballots.is_empty()
    });
    let advice = "it needs both `--operation ballot` and `--ballot yay,nay,pass`";
    half.map(|key| format!("{} cannot vote; {advice}", key.public_key.hash()))
        .collect()
}

/// A share signs only consensus messages, and only for the keys that its node trusts.
fn shared_keys(now: &KeyReports, keys: &[&EnrolledKey]) -> Vec<String> {
    let mut warnings = Vec::new();
    for key in keys
        .iter()
        .filter(|key| now.is_shared(key.public_key.hash()))
    {
        let (hash, policy) = (key.public_key.hash(), &key.policy);
        if policy.role == KeyRole::Baker || !policy.operations.is_empty() {
            warnings.push(format!(
                "{hash} is shared, so it never signs an operation. Use it as a consensus or companion key, with \
                 `--operation none`"
            ));
        }
        if policy.clients().len() > 1 {
            warnings.push(format!(
                "{hash} is shared, so run only one baker: with two, one hacked node can get two blocks signed. Give it \
                 one authorized key"
            ));
        }
        let authorized = &policy.authorized_keys;
        if authorized.is_empty()
            || authorized
                .iter()
                .any(|one| !now.bakers_of(hash).contains(one))
        {
            warnings.push(format!(
                "{hash} is shared, so it signs only for keys that each node trusts. Make these its authorized keys, or \
                 first run `quorate key trust` on each node"
            ));
        }
    }
    warnings
}

fn dropped_chains(now: &KeyReports, state: &State) -> Vec<String> {
    let active = now
        .keys
        .iter()
        .flat_map(|key| key.active_chains.iter().map(move |chain| (key, *chain)));
    let dropped = active.filter_map(|(report, chain)| {
        let key = report.public_key_hash;
        let level = report.enrolled.as_ref()?.policy.chains.first_level(chain)?;
        let is_dropped = state.keys.get(&key)?.policy.chains.first_level(chain).is_none();
        is_dropped.then(|| {
            format!(
                "{key} has signed on {chain} in the last hour, and its baker there stops now. To keep this chain, \
                 list it too: `--chain {chain}={}`",
                level.get().max(1)
            )
        })
    });
    dropped.collect()
}

fn names(keys: &[&EnrolledKey]) -> String {
    let names = keys.iter().map(|key| key.public_key.hash().to_string());
    names.collect::<Vec<_>>().join(", ")
}
