//! Puts times, addresses and lists into words.

use rules::names::Address;
use tezos::PublicKey;

/// Formats a duration in its largest unit.
pub fn duration(seconds: u64) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    match units
        .into_iter()
        .find(|(unit, _)| seconds.checked_div(*unit) >= Some(2))
    {
        Some((unit, name)) => format!("{} {name}", seconds.checked_div(unit).unwrap_or(0)),
        None => count(seconds, "second"),
    }
}

/// Joins names with "and".
pub fn and(names: impl IntoIterator<Item = impl ToString>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| name.to_string()).collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        Some(_) | None => names.concat(),
    }
}

/// Begins a text with a capital. It must not begin with a name.
pub fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars
        .next()
        .map(|first| first.to_ascii_uppercase())
        .into_iter()
        .chain(chars)
        .collect()
}

/// Returns a number with its noun.
pub(crate) fn count(number: impl Into<u64>, noun: &str) -> String {
    let number = number.into();
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Returns the firewall rule that lets the node with this address in, if the nodes all have its port.
pub fn allow_peer(address: &Address) -> String {
    format!(
        "ufw allow proto tcp from {} to any port {}",
        address.bare_host(),
        address.port()
    )
}

/// What to do about a node without a signer for a key that is in a device.
pub const NEEDS_DEVICE: &str = "the key is in a device, so it cannot be sent. If that machine has one too, run `quorate setup --signer \
                                ADDRESS` there. If it only votes, run `quorate setup --signer none` there";

/// Returns the options of `quorate key edit` that authorize exactly these keys.
pub fn authorizing<'a>(keys: impl IntoIterator<Item = &'a PublicKey>) -> String {
    Vec::from_iter(
        keys.into_iter()
            .map(|key| format!("--authorized-key {key}")),
    )
    .join(" ")
}

/// How to run two bakers with one key.
pub const TWO_BAKERS: &str = "\
Two bakers on one key are experimental. Read two-bakers.md first: they do not save a seed nonce.
- Start both with `--record-state` and the same vote file.
- Start only the second with `--pre-emptive-forge-time 0`, so that the first makes the blocks and keeps their nonces.
- Bind each to its DAL node with `BindsTo=` and `After=`, and add `Wants=` for the baker to the DAL node's unit.";
