//! The page on the health port: whether the cluster signs, and what to do if not.
//!
//! It is one file without scripts, so it works on any phone and in any private network.

mod latency;

use maud::{DOCTYPE, Markup, PreEscaped, html};
use raft_store::state_machine::StateRef;
use rules::state::{EnrolledKey, WatermarkState};
use tezos::PublicKeyHash;

use crate::admin::{Admin, NodeReport, Outlook, Status, duration, leader_clock, status};
use crate::metrics::Metrics;
use crate::ops::Pages;
use crate::ops::health::{Check, Health, Monitor};
use crate::ops::load_balancers;

const STYLE: &str = include_str!("style.css");

/// Returns the page of this node as HTML.
#[must_use]
fn render(admin: &Admin, monitor: &Monitor, metrics: &Metrics) -> String {
    let (status, health, recent) = (status(admin), monitor.health(), metrics.recent());
    let signing = &status.signing;
    let now_s = leader_clock(&admin.cluster.view().borrow()).as_secs();
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="refresh" content="5";
                title { (signing.title) " - Quorate" }
                style { (PreEscaped(STYLE)) }
            }
            body {
                header class=(class(signing.outlook)) {
                    h1 { (signing.title) }
                    p.key[signing.reason.starts_with("tz")] { (with_code(&signing.reason)) }
                    @if status.settling {
                        p { "Some nodes have not reported yet." }
                    } @else if status.me.is_some() {
                        p { (with_code(&status.summary())) }
                    }
                }
                main {
                    (next_steps(&status, &health))
                    @if status.me.is_some() { (nodes(&status)) }
                    @if let Some(replica) = admin.cluster.replica() { (keys(&status, &replica.state(), now_s)) }
                    (latency::section(&recent))
                    (unsigned(&status))
                }
                footer {
                    @if let Some(me) = status.me { "Node " (me) ". " }
                    @if let Some(age) = status.backup_age_s { "Last backup: " (duration(age)) " ago. " }
                    "Quorate " (status.version) ". This page is updated every 5 seconds."
                }
            }
        }
    };
    page.into_string()
}

/// Returns the class for the colors of a state.
const fn class(outlook: Outlook) -> &'static str {
    match outlook {
        Outlook::Good => "good",
        Outlook::Warning => "warning",
        Outlook::Bad => "bad",
    }
}

fn next_steps(status: &Status, health: &Health) -> Markup {
    let mut steps = status.warnings.clone();
    match status.me {
        Some(_) => {
            steps.splice(..0, status.keys.iter().filter_map(|key| key.problem.clone()));
            let failed = health.failed.iter();
            steps.extend(failed.map(|check| format!("this node is not ready: {}", why(*check))));
            steps.extend(status.advice());
        }
        None => steps.push("run `quorate status` on this node; it prints the next step".to_owned()),
    }
    html! {
        section {
            h2 { "What to do" }
            @if steps.is_empty() { p { "Nothing." } }
            ul { @for step in &steps { li { (with_code(step)) } } }
        }
    }
}

/// Says why a check fails.
const fn why(check: Check) -> &'static str {
    match check {
        Check::Voter => "it does not belong to the cluster yet",
        Check::Serving => "it is shutting down",
        Check::Store => "its disk is full, or it stores no entries",
        Check::Leader => "it does not reach a leader",
        Check::Keys => "no leader of this cluster can sign with any key",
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

fn nodes(status: &Status) -> Markup {
    let last_hello = |node: &NodeReport| match node.hello_ms {
        _ if Some(node.id) == status.me => "this node".to_owned(),
        Some(0..2000) => "just now".to_owned(),
        Some(ms) => format!("{} ago", duration(ms.checked_div(1000).unwrap_or(0))),
        None => "never".to_owned(),
    };
    html! {
        section {
            h2 { "Nodes" }
            div.wide { table {
                // The address comes last, because a phone cuts it off.
                tr { th { "Node" } th { "Role" } th { "Keys" } th { "Last message" } th { "Address" } }
                @for node in &status.nodes {
                    tr {
                        td { (node.id) @if node.name != format!("n{}", node.id) { " " (node.name) } }
                        td class=[(node.role == "unknown").then_some("bad")] {
                            @if node.role == "unknown" { "does not respond" } @else { (node.role) }
                        }
                        td {
                            (node.can_sign.values().filter(|can_sign| **can_sign).count())
                            " of " (node.can_sign.len())
                        }
                        td { (last_hello(node)) }
                        td { (node.address) }
                    }
                }
            } }
        }
    }
}

fn keys(status: &Status, state: &StateRef<'_>, now_s: u64) -> Markup {
    html! {
        section {
            h2 { "Keys" }
            @if state.keys.is_empty() { p { "No key is enrolled. Run " code { "quorate key enroll" } } }
            @for today in &status.keys {
                div.key {
                    p { code { (today.key) } }
                    p.bad[today.problem.is_some()] { strong { (with_code(&today.text)) } }
                    @if let Some(key) = state.keys.get(&today.key) { (last_signed(state, (&today.key, key), now_s)) }
                }
            }
            @if let Some(reason) = &status.not_watched {
                p.warning { "Nobody looks for another signer: " (with_code(reason)) }
            }
        }
    }
}

/// Lists the high watermarks of a key.
fn last_signed(state: &StateRef<'_>, (hash, key): (&PublicKeyHash, &EnrolledKey), now_s: u64) -> Markup {
    let age = |at_s: u64| duration(now_s.saturating_sub(at_s));
    html! {
        @if key.watermarks.is_empty() { p { "nothing signed yet" } }
        @for ((chain, kind), watermark) in &key.watermarks {
            p title=(chain) {
                (kind.name()) " " (watermark.level_round) ", "
                @match (&watermark.state, state.granted_at_s(*hash, *chain, *kind)) {
                    (WatermarkState::Closed, _) => { "closed " (age(watermark.raised_at_s)) " ago" }
                    (WatermarkState::Granted { .. }, Some(at_s)) => { (age(at_s)) " ago" }
                    (WatermarkState::Granted { .. }, None) => { "time unknown" }
                }
            }
        }
    }
}

/// Lists requests that got no signature, the newest first.
fn unsigned(status: &Status) -> Markup {
    html! {
        section {
            h2 { "Requests that were not signed" }
            @if status.unsigned.is_empty() { p { "None in the last day." } }
            ul { @for unsigned in &status.unsigned { li { (with_code(&unsigned.to_string())) } } }
        }
    }
}

impl Pages for Admin {
    fn page(&self, monitor: &Monitor) -> String {
        render(self, monitor, &self.metrics)
    }

    fn haproxy(&self) -> Option<String> {
        let status = status(self);
        let mut hosts = status.hosts();
        // HAProxy asks the first one, so an operator chooses it by fetching the file there.
        hosts.sort_by_key(|(_, host)| !status.member.starts_with(&format!("{host}:")));
        load_balancers::haproxy(&self.config, &hosts)
    }

    fn not_baking(&self) -> Option<String> {
        status(self).not_baking
    }

    fn checked_by(&self, client: std::net::IpAddr) {
        self.notes.lock().checked_by(client);
    }
}
