//! Formatting helpers and advice that several messages share.

use rules::names::{Address, Version};
use tezos::{PublicKey, PublicKeyHash};

use crate::manual;

/// The step for a node whose data is from a newer version.
pub const REINSTALL_ADVICE: &str =
    "Reinstall the newer version of Quorate that this node last ran, and keep its data.";

/// Leads up to the step that moves a node whose address is missing. We can't tell a new address
/// from a network that is down, and moving the node in that case would leave it unreachable.
pub const MISSING_ADDRESS_ADVICE: &str = "Check its network or VPN first, because the node resumes \
    by itself when the address returns. Only if the address has changed for good";

/// Says what to do about a node with an unsupported version. That node can only repeat this text,
/// so it holds the whole upgrade step.
pub fn explain_unsupported_version(version: &str) -> String {
    format!(
        "runs Quorate {version}, which is too old to run beside {}; install the new version on \
         every node, then stop all that run the old one, and start them again",
        Version::current()
    )
}

/// Formats a duration, rounded down to the largest unit that fits at least twice.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => count_noun(seconds, "second"),
        120..7200 => count_noun(seconds / 60, "minute"),
        7200..172_800 => count_noun(seconds / 3600, "hour"),
        172_800..63_072_000 => count_noun(seconds / 86_400, "day"),
        _ => count_noun(seconds / 31_536_000, "year"),
    }
}

/// Formats a list as "a, b and c".
pub fn join_with_and(names: impl IntoIterator<Item = impl ToString>) -> String {
    list(names, "and")
}

/// Joins names as "a, b or c".
pub fn join_with_or(names: impl IntoIterator<Item = impl ToString>) -> String {
    list(names, "or")
}

fn list(names: impl IntoIterator<Item = impl ToString>, conjunction: &str) -> String {
    let names: Vec<_> = names.into_iter().map(|name| name.to_string()).collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} {conjunction} {last}", others.join(", ")),
        Some(_) | None => names.concat(),
    }
}

/// Capitalizes the first letter. Don't use it on text that starts with a node name or a key.
pub fn capitalize(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Formats a number with the singular or plural of a regular noun.
pub(crate) fn count_noun(number: impl Into<u64>, noun: &str) -> String {
    let number = number.into();
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Returns a firewall rule that admits this peer, assuming that all nodes use the same port.
pub fn peer_firewall_rule(address: &Address) -> String {
    format!(
        "ufw allow proto tcp from {} to any port {}",
        address.bare_host(),
        address.port()
    )
}

/// Advice for a node that lacks a key which other nodes keep in hardware signers.
pub const NEEDS_DEVICE_ADVICE: &str = "\
    the key is in a device, so it cannot be sent. If that machine has its own device, run \
    `quorate setup --signer ADDRESS` there. To make it a voting-only node, run `quorate setup \
    --signer none` there";

/// Returns the options of `quorate key edit` that authorize exactly these keys.
pub fn authorized_key_options<'a>(keys: impl IntoIterator<Item = &'a PublicKey>) -> String {
    keys.into_iter()
        .map(|key| format!("--authorized-key {key}"))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Says how to give a recovery's placeholder its policy.
pub fn finish_recovery_advice(key: PublicKeyHash) -> String {
    format!(
        "Run the recovery command again, in a terminal, because other keys may be missing too. If \
         that isn't possible, declare only {key} in a keys file, with `enabled = false`, and run \
         `quorate key apply`."
    )
}

/// Asks the operator to decide the role of a node that joined without keys.
pub fn explain_withheld_keys(name: &str) -> String {
    format!(
        "{name} receives no keys, because it may be replacing a voting-only node. If it is, run \
         `quorate setup --signer none` there once it has joined. Otherwise, run `quorate key send` \
         on a node that has the keys."
    )
}

/// Instructions for running redundant bakers.
pub fn redundant_bakers_advice() -> String {
    format!(
        "Two bakers on one key are experimental. Read {} first: a second baker cannot reveal the \
         first one's seed nonces.\n\
         - Start both with `--record-state` and the same vote file.\n\
         - Start only the second with `--pre-emptive-forge-time 0`, so that the first makes the \
         blocks and keeps their nonces.\n\
         - Bind each to its DAL node with `BindsTo=` and `After=`, and add `Wants=` for the \
         baker to the DAL node's unit.",
        manual::page("redundant-bakers")
    )
}
