//! Formats policies and policy changes, so that an operator can review them before confirming.

use std::collections::BTreeSet;
use std::fmt::Display;

use rules::command::{Edit, Enrollment};
use rules::state::{Chains, Policy, SignatureMode};
use tezos::PublicKey;

/// Formats a policy, one setting per line.
pub fn policy(policy: &Policy) -> Vec<String> {
    settings(policy)
        .into_iter()
        .map(|(name, value)| format!("  {name}: {value}"))
        .collect()
}

/// Formats an enrollment: the key, its policy, and the levels that it closes.
pub fn enrollment(enrollment: &Enrollment) -> Vec<String> {
    let key = &enrollment.public_key;
    let mut lines = vec![format!("enroll {}", public_key(key))];
    lines.extend(policy(&enrollment.policy));

    for import in &enrollment.imports {
        let kind = match import.kind {
            Some(kind) => kind.to_string(),
            None => "all kinds".to_owned(),
        };
        let round = match import.round {
            Some(round) => format!(" round {round}"),
            None => String::new(),
        };
        lines.push(format!(
            "  closed: {} {kind} up to level {}{round}",
            import.chain, import.level
        ));
    }
    lines
}

/// Formats what an edit changes, as `old -> new`, followed by the items that it adds and removes.
pub fn edit(current: &Policy, edit: &Edit) -> Vec<String> {
    let edited = edit.clone().applied_to(current.clone());
    let mut lines: Vec<String> = settings(current)
        .into_iter()
        .zip(settings(&edited))
        .filter(|(old, new)| old != new)
        .map(|((name, old), (_, new))| format!("  {name}: {old} -> {new}"))
        .collect();

    lines.extend(
        [
            changed_items("kinds", &current.kinds, &edited.kinds),
            changed_items("operations", &current.operations, &edited.operations),
            changed_items("ballots", &current.ballots, &edited.ballots),
            changed_items(
                "authorized keys",
                &current.authorized_key_hashes(),
                &edited.authorized_key_hashes(),
            ),
        ]
        .concat(),
    );

    if edited.signatures != current.signatures {
        lines.push(
            "  each high watermark moves up one level, so a running baker will miss the next level"
                .to_owned(),
        );
    }
    lines
}

fn changed_items<T: Display + Ord>(
    name: &str,
    old: &BTreeSet<T>,
    new: &BTreeSet<T>,
) -> Vec<String> {
    // If no item stays, `old -> new` is already clear.
    if old.is_disjoint(new) {
        return Vec::new();
    }

    let mut lines = Vec::new();
    if !new.is_subset(old) {
        lines.push(format!("  {name} added: {}", list(new.difference(old))));
    }
    if !old.is_subset(new) {
        lines.push(format!("  {name} removed: {}", list(old.difference(new))));
    }
    lines
}

/// Formats a key in both of its forms: logs show the hash, while operators paste the public key.
pub(crate) fn public_key(key: &PublicKey) -> String {
    format!("{} ({key})", key.hash())
}

/// Returns the settings of a policy by the names that options and `keys.toml` use.
fn settings(policy: &Policy) -> [(&'static str, String); 7] {
    let role = policy.role.name();
    let signatures = match policy.signatures {
        SignatureMode::Deterministic => "deterministic",
        SignatureMode::Recorded => "recorded",
        SignatureMode::Auto => "auto",
    };
    let chains = match &policy.chains {
        Chains::Any { first_level } => format!("any, from level {first_level}"),
        Chains::Listed(chains) => list(
            chains
                .iter()
                .map(|(chain, level)| format!("{chain} from level {level}")),
        ),
    };
    let authorized_keys = if policy.authorized_keys.is_empty() {
        "none (request authentication is off)".to_owned()
    } else {
        list(policy.authorized_keys.iter().map(public_key))
    };

    [
        ("role", role.to_owned()),
        ("chains", chains),
        ("kinds", list(&policy.kinds)),
        ("operations", list(&policy.operations)),
        ("ballots", list(&policy.ballots)),
        ("authorized keys", authorized_keys),
        ("signatures", signatures.to_owned()),
    ]
}

fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() {
        return "none".to_owned();
    }
    items.join(", ")
}
