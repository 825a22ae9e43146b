//! The nodes, as a drawing of their links and as a table.

use std::collections::BTreeMap;
use std::f64::consts::TAU;
use std::time::Duration;

use maud::{Markup, html};

use crate::diagnose::bakers::{Pace, paces};
use crate::words::{count, duration};
use crate::{NodeReport, Role, Speed, Status};

type Place<'a> = (&'a NodeReport, f64, f64);

pub(super) fn section(status: &Status) -> Markup {
    let speed = status
        .nodes
        .iter()
        .map(|node| node.facts.note.speed)
        .fold(Speed::default(), Speed::and);
    let time = |us| format!("{:.1} ms", Duration::from_micros(us).as_secs_f64() * 1000.0);
    html! {
        section.two {
            div { (bakers(status)) (drawing(status)) }
            div {
                table {
                    tr { th { "Node" } th { "State" } th { "Disk" } th { "Keys" } }
                    @for node in &status.nodes {
                        tr {
                            td { (node.name) small { (node.address.short()) } }
                            td.bad[is_sick(node)] {
                                (state(node))
                                @if let Some(ms) = node.hello_ms.filter(|_| !node.answers()) { small { "for " (duration(ms / 1000)) } }
                            }
                            td { @if let Some(us) = node.facts.note.fsync_us.filter(|_| node.answers()) { (time(us)) } }
                            td.bad[node.lacks().next().is_some()] { @if node.answers() { (node.keys()) } }
                        }
                    }
                }
                @if let Some(average_us) = speed.total_us.checked_div(speed.signed) {
                    small { "Signed in the last hour: " (speed.signed) ". On average in " (time(average_us)) ", the slowest in " (time(speed.slowest_us)) "." }
                }
            }
        }
    }
}

fn is_sick(node: &NodeReport) -> bool {
    !node.answers() || node.facts.stuck.is_some() || node.untrusted_because.is_some()
}

fn state(node: &NodeReport) -> &'static str {
    match node.role {
        _ if node.untrusted_because.is_some() => "not trusted",
        Role::Unknown => "no answer",
        _ if node.facts.stuck.is_some() => "behind",
        _ if node.draining => "stopping",
        _ if !node.votes => "joining",
        Role::Leader => "leader",
        Role::Follower if node.votes_only => "voter",
        Role::Follower => "follower",
    }
}

/// Puts the bakers above the nodes, if a key has several. There is room for three, so the worst come first.
fn bakers(status: &Status) -> Markup {
    let mut all = BTreeMap::new();
    for (baker, pace) in status.enrolled.values().flat_map(paces) {
        all.entry(baker)
            .and_modify(|worst| *worst = pace.max(*worst))
            .or_insert(pace);
    }
    let mut all = Vec::from_iter(all);
    let places: &[f64] = match all.len() {
        0 => return html! {},
        1..=2 => &[-90.0, 90.0],
        _ => {
            all.sort_by_key(|(_, pace)| std::cmp::Reverse(*pace));
            &[-120.0, 0.0, 120.0]
        }
    };
    html! {
        svg.nodes viewBox="-180 0 360 84" role="img" aria-label="the bakers" {
            @for ((baker, pace), x) in all.iter().zip(places) {
                @let (class, state) = match pace {
                    Pace::Idle => ("idle", "idle".to_owned()),
                    Pace::Active => ("", "asks".to_owned()),
                    Pace::Behind(levels) => ("sick", format!("{} behind", count(*levels, "level"))),
                };
                line.link.(class) x1=(x) y1="58" x2=(x * 0.6) y2="84" {}
                rect.link.(class) x=(x - 56.0) y="2" width="112" height="56" rx="8" { title { (baker) } }
                text.soft x=(x) y="18" { "baker" }
                text x=(x) y="34" { (format!("{:.10}", baker.to_string())) }
                text.soft x=(x) y="49" { (state) }
            }
        }
    }
}

/// Puts the nodes on a circle.
fn drawing(status: &Status) -> Markup {
    let count = u32::try_from(status.nodes.len()).unwrap_or(1);
    let radius = match count {
        ..=1 => 0.0,
        2..=3 => 105.0,
        _ => 135.0,
    };
    let places = (0..count).zip(&status.nodes).map(|(index, node)| {
        let (sin, cos) = (TAU * f64::from(index) / f64::from(count)).sin_cos();
        (node, (radius * sin).round(), (-radius * cos).round())
    });
    let places: Vec<Place<'_>> = places.collect();
    let bottom = places.iter().map(|(.., y)| *y).fold(0.0, f64::max);
    let pairs = || {
        places.iter().flat_map(|one| {
            places
                .iter()
                .filter(|other| one.0.id < other.0.id)
                .map(move |other| (one, other))
        })
    };
    html! {
        svg.nodes viewBox=(format!("-180 {} 360 {}", -radius - 42.0, radius + bottom + 84.0)) role="img" aria-label="the nodes and their links" {
            @for (one, other) in pairs() {
                line.link.cut[link(one.0, other.0).is_err()] x1=(one.1) y1=(one.2) x2=(other.1) y2=(other.2) {}
            }
            @for (one, other) in pairs() {
                @let (Ok(text) | Err(text)) = link(one.0, other.0);
                text.tag x=(one.1.midpoint(other.1)) y=(one.2.midpoint(other.2) + 4.0) { (text) }
            }
            @for (node, x, y) in &places {
                circle.leads[node.role == Role::Leader].sick[is_sick(node)] cx=(x) cy=(y) r="38" {}
                text x=(x) y=(y) { (format!("{:.10}", node.name)) }
                text.soft x=(x) y=(y + 14.0) { (state(node)) }
            }
        }
    }
}

/// Returns the round trip of a link, or how it is broken.
fn link(one: &NodeReport, other: &NodeReport) -> Result<String, String> {
    let is_cut = |from: &NodeReport, to: &NodeReport| from.facts.unreachable.contains(&to.id);
    let trip = |from: &NodeReport, to: &NodeReport| from.facts.note.trips_ms.get(&to.id).copied();
    match (is_cut(one, other), is_cut(other, one)) {
        _ if !one.answers() || !other.answers() => Err(String::new()),
        (true, true) => Err("broken".to_owned()),
        (true, false) | (false, true) => Err("one way".to_owned()),
        (false, false) => Ok(match trip(one, other).or_else(|| trip(other, one)) {
            Some(0) => "<1 ms".to_owned(),
            Some(ms) => format!("{ms} ms"),
            None => String::new(),
        }),
    }
}
