//! Renders the status page. It is a single file without scripts, so it works on any phone and on
//! networks without internet access.
//!
//! **Invariant:** color is never the only signal. A word or a shape always says the same thing.

mod keys;
mod markup;
mod nodes;

use maud::{DOCTYPE, Html, html};

use self::markup::with_code;
use crate::overview::severity;
use crate::phrasing::capitalize;
use crate::{Outlook, Overview, Problem, Status};

/// Returns the status page as HTML. `time` says when the status was taken, which reveals a tab that
/// has stopped refreshing.
pub fn page(status: &Status, time: &str) -> String {
    let overview = Overview::new(status);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="refresh" content="5";
                title { (capitalize(&overview.headline.title)) " - Quorate" }
                style { (Html::from_already_escaped_const(include_str!("page/style.css"))) }
            }
            body {
                (header(&overview))
                main { (sections(&overview)) }
                footer { (overview.footer) " Updated at " (time) ". This page refreshes every 5 seconds." }
            }
        }
    };
    page.into_string()
}

fn header(overview: &Overview) -> Html {
    let headline = &overview.headline;
    html! {
        header class=(class(headline.outlook)) {
            h1 {
                span aria-hidden="true" { (headline.outlook.symbol()) }
                (capitalize(&headline.title))
            }
            @if let Some(reason) = overview.reason() { p { (with_code(&reason)) } }
            @if let Some(tolerance) = &overview.fault_tolerance { p { (tolerance.text) } }

            // On a phone, the header is all that is sure to be visible without scrolling.
            @for node in overview.nodes.iter().filter(|node| node.is_failing) {
                p { strong { (node.name) ": " (node.state_with_downtime()) } }
            }
        }
    }
}

fn sections(overview: &Overview) -> Html {
    let (serious, notes): (Vec<_>, Vec<_>) = overview
        .problems
        .iter()
        .partition(|problem| problem.is_warning_or_worse());
    // Keys normally come first, unless they would bury the nodes or a node needs attention.
    let nodes_first = overview.keys.len() > 4
        || overview
            .nodes
            .iter()
            .any(|node| node.is_failing || node.lacks_keys);

    html! {
        @for problem in serious { (card(problem)) }
        @if nodes_first {
            (nodes::section(overview))
            (keys::section(overview))
        } @else {
            (keys::section(overview))
            (nodes::section(overview))
        }
        @for problem in notes { (card(problem)) }

        @if !overview.unsigned.is_empty() {
            section {
                h2 { "Requests that were not signed" }
                ul { @for request in &overview.unsigned { li { (with_code(request)) } } }
            }
        }
    }
}

fn card(problem: &Problem) -> Html {
    let (outlook, label) = severity(problem);
    let classes = outlook.map(|outlook| format!("problem {}", class(outlook)));
    html! {
        section class=[classes] {
            small { (capitalize(label)) }
            h2 data-code=(problem.code.name()) { (with_code(&problem.diagnosis)) }
            @for line in problem.fix.lines() { p { (with_code(line)) } }
            @if !problem.commands.is_empty() { pre { (problem.commands.join("\n")) } }
        }
    }
}

const fn class(outlook: Outlook) -> &'static str {
    match outlook {
        Outlook::Good => "good",
        Outlook::Warning => "warn",
        Outlook::Bad => "bad",
    }
}
