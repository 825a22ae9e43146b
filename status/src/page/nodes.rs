//! The page's node section: a table, and a diagram of the nodes and their links.

use std::f64::consts::TAU;

use maud::{Html, html};

use crate::Overview;
use crate::diagnose::bakers::BakerProgress;
use crate::overview::{BakerRow, Link, NodeRow};
use crate::phrasing::count_noun;

struct Point {
    x: f64,
    y: f64,
}

pub(super) fn section(overview: &Overview) -> Html {
    if overview.nodes.is_empty() {
        return html! {};
    }

    html! {
        section.two {
            div {
                (table(&overview.nodes))
                @if let Some(latency) = &overview.latency { small { (latency) } }
            }
            div {
                (bakers(&overview.bakers))
                (diagram(&overview.nodes, &overview.links))
            }
        }
    }
}

fn table(nodes: &[NodeRow]) -> Html {
    html! {
        table {
            tr { th { "Node" } th { "State" } th { "Disk" } th { "Keys" } }
            @for node in nodes {
                tr {
                    td { (node.name) small { (node.address) } }
                    td.bad[node.is_failing] {
                        (node.state)
                        @if let Some(downtime) = &node.downtime { small { "for " (downtime) } }
                    }
                    td { (node.fsync) }
                    td.bad[node.lacks_keys] { (node.keys) }
                }
            }
        }
    }
}

/// Draws redundant bakers in a row above the nodes.
fn bakers(bakers: &[BakerRow]) -> Html {
    let positions: &[f64] = match bakers.len() {
        0 => return html! {},
        1..=2 => &[-90.0, 90.0],
        _ => &[-120.0, 0.0, 120.0],
    };

    html! {
        svg.nodes viewBox="-180 0 360 84" role="img" aria-label="Bakers" {
            @for (row, x) in bakers.iter().zip(positions) { (baker(row, *x)) }
        }
    }
}

fn baker(baker: &BakerRow, x: f64) -> Html {
    let key = baker.authorized_key.to_string();
    let (class, state) = match baker.progress {
        BakerProgress::Idle => ("idle", "idle".to_owned()),
        BakerProgress::Active => ("", "active".to_owned()),
        BakerProgress::Behind(levels) => {
            ("failing", format!("{} behind", count_noun(levels, "level")))
        }
    };

    html! {
        line.link.(class) x1=(x) y1="58" x2=(x * 0.6) y2="84" {}
        rect.link.(class) x=(x - 56.0) y="2" width="112" height="56" rx="8" { title { (key) } }
        text.soft x=(x) y="18" { "baker" }
        text x=(x) y="34" { (format!("{key:.10}")) }
        text.soft x=(x) y="49" { (state) }
    }
}

fn diagram(nodes: &[NodeRow], links: &[Link]) -> Html {
    let points = points_on_circle(u32::try_from(nodes.len()).unwrap_or(1));
    let top = points.iter().map(|point| point.y).fold(0.0, f64::min) - 42.0;
    let bottom = points.iter().map(|point| point.y).fold(0.0, f64::max) + 42.0;
    let view_box = format!("-180 {top} 360 {}", bottom - top);

    let lines: Vec<_> = links
        .iter()
        .filter_map(|link| Some((link, points.get(link.from)?, points.get(link.to)?)))
        .collect();

    // SVG paints in document order, so the lines go first to stay behind the labels and nodes.
    html! {
        svg.nodes viewBox=(view_box) role="img" aria-label="Nodes and their links" {
            @for (link, from, to) in &lines {
                line.link.cut[!link.is_up] x1=(from.x) y1=(from.y) x2=(to.x) y2=(to.y) {}
            }
            @for (link, from, to) in &lines {
                text.tag x=(from.x.midpoint(to.x)) y=(from.y.midpoint(to.y) + 4.0) { (link.label) }
            }
            @for (node, at) in nodes.iter().zip(&points) {
                circle.leads[node.is_leader].failing[node.is_failing] cx=(at.x) cy=(at.y) r="38" {}
                text x=(at.x) y=(at.y) { (format!("{:.10}", node.name)) }
                text.soft x=(at.x) y=(at.y + 14.0) { (node.state) }
            }
        }
    }
}

fn points_on_circle(count: u32) -> Vec<Point> {
    let radius = match count {
        ..=1 => 0.0,
        2..=3 => 105.0,
        _ => 135.0,
    };

    (0..count)
        .map(|index| {
            let (sin, cos) = (TAU * f64::from(index) / f64::from(count)).sin_cos();
            Point {
                x: (radius * sin).round(),
                y: (-radius * cos).round(),
            }
        })
        .collect()
}
