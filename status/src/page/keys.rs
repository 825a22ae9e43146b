//! The page's key section, with a bar chart of each key's recent levels.

use maud::{Html, html};

use super::markup::with_code;
use crate::Overview;
use crate::overview::{KeyRow, LevelHistory, LevelOutcome};
use crate::phrasing::capitalize;

pub(super) fn section(overview: &Overview) -> Html {
    if overview.keys.is_empty() {
        return html! {};
    }

    html! {
        section {
            @for row in &overview.keys { (key(row)) }
            @if overview.omitted_keys > 0 {
                article {
                    "And " (overview.omitted_keys) " more. "
                    code { "quorate cluster status" } " lists all keys."
                }
            }
            p.legend {
                @for outcome in LevelOutcome::ALL {
                    span {
                        svg viewBox="-4 0 8 38" preserveAspectRatio="none" aria-hidden="true" {
                            (bars(&[outcome], outcome))
                        }
                        (outcome.label())
                    }
                }
            }
        }
    }
}

fn key(key: &KeyRow) -> Html {
    html! {
        @if let Some(heading) = &key.heading { h2.baker { (heading) } }
        article {
            div.row {
                h2 { (key.role) " " code { (key.hash) } (key.state_suffix()) }
                span.bad[key.needs_attention] { (with_code(&capitalize(&key.summary))) }
            }
            @if let Some(delegate) = key.delegate { small { "For baker " (delegate) } }
            @if let Some(allowance) = &key.allowance {
                p { span.bad[key.has_lost_rewards] { (allowance) } }
            }
            @if let Some(history) = &key.history { (chart(history)) }
            div.row {
                small { @for sentence in &key.last_signed { (sentence) " " } }
                @if let Some(history) = &key.history {
                    small { (history.caption(history.outcomes.len())) }
                }
            }
        }
    }
}

/// The view box fits a full history of 100 levels, with the bars 10 units apart.
fn chart(history: &LevelHistory) -> Html {
    let missed = history
        .outcomes
        .iter()
        .filter(|outcome| **outcome == LevelOutcome::Missed)
        .count();
    let label = format!(
        "{}, {missed} missed",
        history.caption(history.outcomes.len())
    );

    html! {
        svg.strip viewBox="-4 0 998 38" preserveAspectRatio="none" role="img" aria-label=(label) {
            @for outcome in LevelOutcome::ALL { (bars(&history.outcomes, outcome)) }
        }
    }
}

/// Draws all bars of one kind as a single path, which keeps the page small.
fn bars(outcomes: &[LevelOutcome], kind: LevelOutcome) -> Html {
    // Good levels stand on the baseline, and bad ones hang from the top.
    let (class, extent) = match kind {
        LevelOutcome::Attested => ("signed", "14V38"),
        LevelOutcome::Block => ("block", "0V38"),
        LevelOutcome::Missed => ("missed", "0V24"),
        LevelOutcome::Unsigned => ("unsigned", "0V10"),
        LevelOutcome::Idle => ("none", "33V38"),
    };

    let mut path = String::new();
    for (x, outcome) in (0..).step_by(10).zip(outcomes) {
        if *outcome == kind {
            path.push_str(&format!("M{x} {extent}"));
        }
    }
    html! { @if !path.is_empty() { path class=(class) d=(path) {} } }
}
