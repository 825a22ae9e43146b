//! The page's key section, with a bar chart of each key's recent levels.

use maud::{Markup, html};

use super::markup::with_code;
use crate::Overview;
use crate::overview::{KeyRow, LevelHistory, LevelOutcome};

pub(super) fn section(overview: &Overview) -> Markup {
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
                @for mark in LevelOutcome::ALL {
                    span {
                        svg viewBox="-4 0 8 38" preserveAspectRatio="none" aria-hidden="true" {
                            (bars(&[mark], mark))
                        }
                        (mark.label())
                    }
                }
            }
        }
    }
}

fn key(key: &KeyRow) -> Markup {
    html! {
        article {
            div.row {
                h2 { (key.role) " " code { (key.hash) } }
                span.bad[key.needs_attention] { (with_code(&key.summary)) }
            }
            @if let Some(delegate) = key.delegate { small { "For baker " (delegate) } }
            @if let Some(strip) = &key.strip { (chart(strip)) }
            div.row {
                small { @for sentence in &key.last_signed { (sentence) " " } }
                @if let Some(strip) = &key.strip { small { (strip.caption(strip.marks.len())) } }
            }
        }
    }
}

fn chart(strip: &LevelHistory) -> Markup {
    let missed = strip
        .marks
        .iter()
        .filter(|mark| **mark == LevelOutcome::Missed)
        .count();
    let label = format!("{}, {missed} missed", strip.caption(strip.marks.len()));

    html! {
        svg.strip viewBox="-4 0 998 38" preserveAspectRatio="none" role="img" aria-label=(label) {
            @for mark in LevelOutcome::ALL { (bars(&strip.marks, mark)) }
        }
    }
}

/// Draws all bars of one kind as a single path, which keeps the page small.
fn bars(marks: &[LevelOutcome], kind: LevelOutcome) -> Markup {
    // Good levels stand on the baseline, and bad ones hang from the top.
    let (class, extent) = match kind {
        LevelOutcome::Attested => ("signed", "14V38"),
        LevelOutcome::Block => ("block", "0V38"),
        LevelOutcome::Missed => ("missed", "0V24"),
        LevelOutcome::Unsigned => ("unsigned", "0V10"),
        LevelOutcome::Idle => ("none", "33V38"),
    };

    let mut path = String::new();
    for (x, mark) in (0..).step_by(10).zip(marks) {
        if *mark == kind {
            path.push_str(&format!("M{x} {extent}"));
        }
    }
    html! { @if !path.is_empty() { path class=(class) d=(path) {} } }
}
