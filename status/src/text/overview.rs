//! Renders the status page as text, for `quorate status`.
//!
//! **Invariant:** color is never the only signal. A word or a symbol always says the same thing.

use tezos::sanitize::single_line;

use super::screen::Screen;
use super::styled::{Style, Text};
use super::table::Table;
use crate::overview::{Internals, KeyRow, LevelHistory, LevelOutcome, NodeRow};
use crate::phrasing::{capitalize, duration};
use crate::{Headline, Outlook, Overview, Problem};

/// A remote node can send any number of outcomes, and padding to a width above 65,535 panics.
const OUTCOMES_MAX: usize = 100;

/// How many rejected requests a terminal shows without `--verbose`.
const BRIEF_REJECTIONS_MAX: usize = 2;

const INDENT: &str = "  ";

/// One cell of a table.
type Cell = (Style, String);

impl Overview {
    /// Adds the overview to a screen. `verbose` includes Raft internals, if the overview has them.
    pub fn render(&self, out: &mut Screen, verbose: bool) {
        // Only a terminal is short of room, and scripts may depend on any line.
        let is_brief = !verbose && !out.is_piped();

        // The problems are sorted, so the notes come last. In a terminal, they would bury the nodes.
        let (problems, notes): (Vec<_>, Vec<_>) = self
            .problems
            .iter()
            .map(without_line_breaks)
            .partition(|problem| problem.is_warning_or_worse() || out.is_piped());

        verdict(out, self, &problems);
        nodes(out, &self.nodes);
        keys(out, self, is_brief);
        out.problems_after(problems.len(), &notes);
        rejected_requests(out, &self.unsigned, is_brief);
        if verbose && let Some(details) = &self.internals {
            internals(out, details);
        }

        out.blank_line();
        if verbose {
            fsync_times(out, &self.nodes);
        }
        footer(out, self, is_brief);
    }
}

/// Adds wrapped text. It may come from a remote node, so it can't have line breaks of its own.
fn paragraph(out: &mut Screen, prefix: &str, text: &str, style: Style) {
    out.item(&Text::plain(prefix), &Text::new(style, single_line(text)));
}

/// Adds a table, or one paragraph per row if the table doesn't fit.
fn table(out: &mut Screen, header: &[&str], rows: &[Vec<Cell>]) {
    let mut table = Table::with_header(header.iter().copied());
    for row in rows {
        table.row(
            row.iter()
                .map(|(style, text)| Text::new(*style, single_line(text))),
        );
    }
    if table.render().lines().all(|line| out.rows_for(line) == 1) {
        return out.table(&table);
    }

    for row in rows {
        let fields: Vec<_> = header
            .iter()
            .zip(row)
            .map(|(name, (_, text))| format!("{}: {text}", name.to_lowercase()))
            .collect();
        let style = row.first().map_or(Style::Plain, |(style, _)| *style);
        paragraph(out, "- ", &fields.join(", "), style);
    }
}

fn verdict(out: &mut Screen, overview: &Overview, problems: &[Problem]) {
    let Headline {
        outlook,
        title,
        reason,
        ..
    } = &overview.headline;
    let headline = Headline::new(*outlook, &single_line(title), &single_line(reason));

    out.headline(&headline, problems.first());
    if let Some(tolerance) = &overview.fault_tolerance {
        let style = match tolerance.outlook {
            Outlook::Good => Style::Plain,
            outlook @ (Outlook::Warning | Outlook::Bad) => outlook.into(),
        };
        paragraph(out, INDENT, &tolerance.text, style);
    }
    out.problems(problems);
}

fn without_line_breaks(problem: &Problem) -> Problem {
    Problem {
        diagnosis: single_line(&problem.diagnosis),
        commands: problem
            .commands
            .iter()
            .map(|command| single_line(command))
            .collect(),
        ..problem.clone()
    }
}

fn nodes(out: &mut Screen, nodes: &[NodeRow]) {
    if nodes.is_empty() {
        return;
    }

    let rows: Vec<_> = nodes
        .iter()
        .map(|node| {
            vec![
                (red_if(node.is_failing), node.name.clone()),
                plain(&node.address),
                (red_if(node.is_failing), node.state_with_downtime()),
                (red_if(node.lacks_keys), node.keys.clone()),
            ]
        })
        .collect();

    out.blank_line();
    table(out, &["NODE", "ADDRESS", "STATE", "KEYS"], &rows);
}

fn keys(out: &mut Screen, overview: &Overview, is_brief: bool) {
    let mut has_history = false;
    for row in &overview.keys {
        out.blank_line();
        if let Some(heading) = &row.heading {
            paragraph(out, "", heading, Style::Heading);
            out.blank_line();
        }
        if is_brief && is_idle(row) {
            let summary = format!("{}: {}", title(row), row.summary);
            paragraph(out, "", &summary, Style::Plain);
        } else {
            key(out, row);
            has_history |= row.history.is_some();
        }
    }

    if has_history {
        let legend =
            LevelOutcome::ALL.map(|outcome| format!("{} {}", glyph(outcome).0, outcome.label()));
        paragraph(out, INDENT, &legend.join("  "), Style::Dim);
    }
    if overview.omitted_keys > 0 {
        let omitted = format!(
            "And {} more. `quorate cluster status` lists all keys.",
            overview.omitted_keys
        );
        out.blank_line();
        paragraph(out, "", &omitted, Style::Plain);
    }
}

fn title(key: &KeyRow) -> String {
    format!("{} {}{}", key.role, key.hash, key.state_suffix())
}

fn is_idle(key: &KeyRow) -> bool {
    let mut outcomes = key.history.iter().flat_map(|history| &history.outcomes);
    key.last_signed.is_empty()
        && !key.needs_attention
        && outcomes.all(|outcome| *outcome == LevelOutcome::Idle)
}

fn key(out: &mut Screen, key: &KeyRow) {
    paragraph(out, "", &title(key), Style::Heading);
    if let Some(delegate) = key.delegate {
        paragraph(out, INDENT, &format!("For baker {delegate}"), Style::Plain);
    }
    paragraph(
        out,
        INDENT,
        &capitalize(&key.summary),
        red_if(key.needs_attention),
    );
    if let Some(allowance) = &key.allowance {
        paragraph(out, INDENT, allowance, red_if(key.has_lost_rewards));
    }
    for sentence in &key.last_signed {
        paragraph(out, INDENT, sentence, Style::Plain);
    }

    if let Some(levels) = &key.history {
        level_history(out, levels);
    }
}

fn level_history(out: &mut Screen, history: &LevelHistory) {
    let room = out.columns().saturating_sub(INDENT.len()).min(OUTCOMES_MAX);
    let (_, outcomes) = history
        .outcomes
        .split_at(history.outcomes.len().saturating_sub(room));

    let mut strip = Text::plain(INDENT);
    for run in outcomes.chunk_by(PartialEq::eq) {
        if let Some((symbol, style)) = run.first().copied().map(glyph) {
            strip = strip.then(style, symbol.repeat(run.len()));
        }
    }
    out.text(&strip);

    let width = outcomes.len();
    let caption = format!("{INDENT}{:>width$}", history.caption(width));
    out.text(&Text::new(Style::Dim, caption));
}

fn rejected_requests(out: &mut Screen, requests: &[String], is_brief: bool) {
    if requests.is_empty() {
        return;
    }

    out.blank_line();
    paragraph(out, "", "Requests that were not signed", Style::Heading);
    for (index, request) in requests.iter().enumerate() {
        if is_brief && index == BRIEF_REJECTIONS_MAX {
            paragraph(
                out,
                "",
                "`quorate status --verbose` lists the older ones.",
                Style::Dim,
            );
            break;
        }
        paragraph(out, "- ", request, Style::Plain);
    }
}

fn internals(out: &mut Screen, internals: &Internals) {
    let Some(cluster_id) = &internals.cluster_id else {
        return;
    };

    let mut summary = format!("Cluster {cluster_id}, term {}", internals.term);
    if let Some(format) = internals.log_format {
        summary.push_str(&format!(", active log format {format}"));
    }
    out.blank_line();
    paragraph(out, "", &summary, Style::Heading);

    let rows: Vec<_> = internals
        .nodes
        .iter()
        .map(|node| {
            vec![
                plain(&node.name),
                plain(&node.id.to_string()),
                optional(node.version.as_deref()),
                optional(node.applied),
                optional(node.boot),
                optional(node.hello_ms.map(last_seen)),
                optional(node.formats.iter().max()),
            ]
        })
        .collect();
    let header = [
        "NODE",
        "ID",
        "VERSION",
        "APPLIED",
        "STARTS",
        "LAST SEEN",
        "MAX FORMAT",
    ];
    table(out, &header, &rows);
}

fn fsync_times(out: &mut Screen, nodes: &[NodeRow]) {
    let times: Vec<_> = nodes
        .iter()
        .map(|node| format!("{} {}", node.name, node.fsync))
        .collect();
    if !times.is_empty() {
        paragraph(out, "Last fsync: ", &times.join(", "), Style::Dim);
    }
}

fn footer(out: &mut Screen, overview: &Overview, is_brief: bool) {
    if !is_brief {
        for sentence in overview.latency.iter().chain([&overview.footer]) {
            paragraph(out, "", sentence, Style::Dim);
        }
    }
    if let Some(url) = &overview.page_url {
        paragraph(out, "Status page: ", url, Style::Command);
    }

    // A person only needs the member string to add this node to a cluster.
    if let Some(internals) = &overview.internals
        && (!is_brief || internals.cluster_id.is_none())
    {
        paragraph(out, "member: ", &internals.member, Style::Verbatim);
    }
}

fn last_seen(age_ms: u64) -> String {
    if age_ms < 10_000 {
        format!("{age_ms} ms ago")
    } else {
        format!("{} ago", duration(age_ms / 1000))
    }
}

fn plain(text: &str) -> Cell {
    (Style::Plain, text.to_owned())
}

fn optional(value: Option<impl ToString>) -> Cell {
    match value {
        Some(value) => plain(&value.to_string()),
        None => plain("-"),
    }
}

const fn glyph(outcome: LevelOutcome) -> (&'static str, Style) {
    match outcome {
        LevelOutcome::Attested => ("▄", Style::Success),
        LevelOutcome::Block => ("█", Style::Highlight),
        LevelOutcome::Missed => ("X", Style::Error),
        LevelOutcome::Unsigned => ("!", Style::Error),
        LevelOutcome::Idle => ("·", Style::Dim),
    }
}

const fn red_if(is_bad: bool) -> Style {
    if is_bad { Style::Error } else { Style::Plain }
}
