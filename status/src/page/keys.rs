//! The keys, each with a strip of its last levels.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use rules::state::KeyRole;
use tezos::Level;

use super::with_code;
use crate::words::duration;
use crate::{KeyFacts, KeyToday, Status};

/// The number of levels in a strip.
const LEVELS: u32 = 100;
/// The number of keys on the page. It is loaded every 5 seconds, also with 1,000 keys.
const KEYS_MAX: usize = 24;

pub(super) fn section(status: &Status) -> Markup {
    let mut keys: Vec<_> = status.enrolled.values().zip(&status.keys).collect();
    keys.sort_by_key(|(key, today)| {
        (
            today.problem.is_none(),
            !key.enabled,
            key.signed.is_empty(),
            key.policy.role == KeyRole::Companion,
        )
    });
    html! {
        @if !keys.is_empty() {
            section {
                @for (key, today) in keys.iter().take(KEYS_MAX) { (with_strip(status, key, today)) }
                @if let Some(more @ 1..) = keys.len().checked_sub(KEYS_MAX) {
                    article { "And " (more) " more keys. " code { "quorate cluster status" } " lists all." }
                }
                p.legend { b.signed { "▄" } " attested " b.block { "█" } " block " b.unsigned { "▀" } " not signed " b.none { "▁" } " nothing seen" }
            }
        }
    }
}

fn with_strip(status: &Status, key: &KeyFacts, today: &KeyToday) -> Markup {
    let role = match key.policy.role {
        KeyRole::Baker => "Baker key",
        KeyRole::Consensus => "Consensus key",
        KeyRole::Companion => "Companion key",
    };
    let unsigned = status.unsigned().filter(|it| it.asked == key.hash);
    let unsigned: BTreeSet<Level> = unsigned.flat_map(|it| it.levels.iter().copied()).collect();
    let known = key
        .signed
        .values()
        .chain(&key.head)
        .map(|(level, _)| *level);
    let last = known.chain(unsigned.last().copied()).max();
    html! {
        article {
            div.row {
                h2 { (role) " " code { (key.hash) } }
                span.bad[today.problem.is_some() || key.missing > 0] { (with_code(&today.text)) }
            }
            @if let Some(baker) = key.baker.as_ref().filter(|it| it.address != key.hash) { small { "for the baker " (baker.address) } }
            @if let Some(last) = last { (strip(key, &unsigned, last)) }
            div.row {
                small { @for (kind, (level, age_s)) in &key.signed { "Last " (kind.name()) ": " (level) ", " (duration(*age_s)) " ago. " } }
                @if let Some(last) = last { small { (LEVELS) " levels up to " (last) } }
            }
        }
    }
}

/// Draws one bar for each level. Their heights differ too: what is not signed hangs from the top.
fn strip(key: &KeyFacts, unsigned: &BTreeSet<Level>, last: Level) -> Markup {
    let mut paths = BTreeMap::<&str, String>::new();
    for (x, back) in (0..).step_by(10).zip((0..LEVELS).rev()) {
        let (class, from, to) = match last.get().checked_sub(back).and_then(Level::new) {
            Some(level) if key.baked.contains(&level) => ("block", 0, 38),
            Some(level) if key.attested.contains(&level) => ("signed", 14, 38),
            Some(level) if unsigned.contains(&level) => ("unsigned", 0, 18),
            Some(_) | None => ("none", 33, 38),
        };
        paths
            .entry(class)
            .or_default()
            .push_str(&format!("M{x} {from}V{to}"));
    }
    html! {
        svg.strip viewBox="-4 0 998 38" preserveAspectRatio="none" role="img" aria-label="the last 100 levels" {
            @for (class, path) in paths { path class=(class) d=(path) {} }
        }
    }
}
