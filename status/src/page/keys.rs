//! The keys, each with a strip of its last levels.

use std::collections::BTreeSet;

use maud::{Markup, html};
use rules::state::KeyRole;
use tezos::Level;

use super::with_code;
use crate::words::duration;
use crate::{KeyFacts, KeyToday, Status};

/// The number of levels in a strip.
const LEVELS: u32 = 100;
/// The number of keys with a strip. The page is loaded every 5 seconds, also with 1,000 keys.
const STRIPS: usize = 6;
/// The number of further keys with a line.
const LINES: usize = 20;

pub(super) fn section(status: &Status) -> Markup {
    let mut keys: Vec<_> = status.enrolled.values().zip(&status.keys).collect();
    keys.sort_by_key(|(key, today)| {
        (today.problem.is_none(), !key.enabled, key.signed.is_empty(), key.policy.role == KeyRole::Companion)
    });
    html! {
        @if !keys.is_empty() {
            section {
                @for (key, today) in keys.iter().take(STRIPS) { (with_strip(status, key, today)) }
                @for (key, today) in keys.iter().skip(STRIPS).take(LINES) {
                    p.row.line { code { (key.hash) } span.bad[today.problem.is_some()] { (with_code(&today.text)) } }
                }
                @if let Some(more @ 1..) = keys.len().checked_sub(STRIPS.saturating_add(LINES)) {
                    p.line { "And " (more) " more keys. " code { "quorate cluster status" } " lists all." }
                }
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
    let known = key.signed.values().chain(&key.head).map(|(level, _)| *level);
    let last = known.chain(unsigned.last().copied()).max();
    html! {
        article {
            div.row {
                h2 { (role) " " code { (key.hash) } }
                span.bad[today.problem.is_some() || key.missing > 0] { (with_code(&today.text)) }
            }
            @if let Some(baker) = key.baker.as_ref().filter(|it| it.address != key.hash) { small { "for the baker " (baker.address) } }
            @if let Some(last) = last { (strip(key, &unsigned, last)) }
            small {
                @for (kind, (level, age_s)) in &key.signed { "Last " (kind.name()) ": " (level) ", " (duration(*age_s)) " ago. " }
            }
        }
    }
}

/// Draws one bar for each level. Their heights differ too: what is not signed hangs from the top.
fn strip(key: &KeyFacts, unsigned: &BTreeSet<Level>, last: Level) -> Markup {
    let bar = |x: u32, level: Option<Level>| {
        let is_in = |levels: &[Level]| level.is_some_and(|level| levels.contains(&level));
        let (class, y, height) = match level {
            _ if is_in(&key.baked) => ("block", 0, 38),
            _ if is_in(&key.attested) => ("signed", 14, 24),
            Some(level) if unsigned.contains(&level) => ("unsigned", 0, 18),
            Some(_) | None => ("none", 33, 5),
        };
        html! { rect class=(class) x=(x.saturating_mul(10)) y=(y) width="7" height=(height) {} }
    };
    html! {
        svg.strip viewBox="0 0 1000 38" preserveAspectRatio="none" role="img" aria-label="the last 100 levels" {
            @for (x, back) in (0..LEVELS).zip((0..LEVELS).rev()) { (bar(x, last.get().checked_sub(back).and_then(Level::new))) }
        }
        div.row.legend {
            span { b.signed { "▄" } " attested " b.block { "█" } " block " b.unsigned { "▀" } " not signed " b.none { "▁" } " nothing seen" }
            span { "100 levels up to " (last) }
        }
    }
}
