//! The page on the health port. It is one file without scripts, so it works on any phone and in any private network.
//!
//! **Invariant:** whatever a color says, a word or a shape says too.

mod keys;
mod nodes;

use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::words::{capital, duration};
use crate::{Cost, Outlook, Problem, Status};

/// Returns the page as HTML.
pub fn page(status: &Status) -> String {
    let (headline, problems) = (&status.signing, status.problems());
    let (class, sign) = match headline.outlook {
        Outlook::Good => ("good", "✓"),
        Outlook::Warning => ("warn", "!"),
        Outlook::Bad => ("bad", "✕"),
    };
    let (cards, small): (Vec<_>, Vec<_>) = problems
        .iter()
        .partition(|problem| problem.cost <= Cost::Later);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="refresh" content="5";
                title { (capital(&headline.title)) " - Quorate" }
                style { (PreEscaped(include_str!("style.css"))) }
            }
            body {
                header class=(class) {
                    h1 { span aria-hidden="true" { (sign) } (capital(&headline.title)) }
                    p {
                        // Otherwise, the first card says it.
                        @if status.not_baking.is_none() { (with_code(&headline.reason)) " · " }
                        @if status.settling { "some nodes have not reported yet" } @else if status.me.is_some() { (status.summary()) }
                    }
                }
                main {
                    @for problem in cards { section class={ "problem " (if problem.stops_baking() { "bad" } else { "warn" }) } { (card(problem)) } }
                    // Many keys would hide the nodes.
                    @let has_many = status.keys.len() > 4;
                    @if !has_many { (keys::section(status)) }
                    @if status.me.is_some() { (nodes::section(status)) }
                    @if has_many { (keys::section(status)) }
                    @if !small.is_empty() { section { @for problem in small { article { (card(problem)) } } } }
                    @if !status.unsigned.is_empty() {
                        section {
                            h2 { "Requests that were not signed" }
                            ul { @for request in &status.unsigned { li { (with_code(&request.to_string())) } } }
                        }
                    }
                }
                footer {
                    "Seen from " (status.own_name()) ". "
                    @if let Some(host) = &status.heartbeats_to { "Alerts go to " (host) ". " }
                    @if let Some(age_s) = status.backup_age_s { "Last backup " (duration(age_s)) " ago. " }
                    "Quorate " (status.version) ". This page is updated every 5 seconds."
                }
            }
        }
    };
    page.into_string()
}

fn card(problem: &Problem) -> Markup {
    let cost = match problem.cost {
        Cost::Stake => "risks your stake",
        Cost::Now => "needs you now",
        Cost::Soon => "costs rewards soon",
        Cost::Later => "can cost rewards later",
        Cost::Little | Cost::Nothing => "when you have time",
    };
    html! {
        small { (cost) }
        h2 data-code=(problem.code.name()) { (with_code(&problem.what)) }
        @for line in problem.next.lines() { p { (with_code(line)) } }
        @if !problem.commands.is_empty() { pre { (problem.commands.join("\n")) } }
    }
}

/// Marks the commands in a text, which are in backticks.
fn with_code(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index.is_multiple_of(2) { (part) } @else { code { (part) } }
        }
    }
}
