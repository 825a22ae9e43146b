//! Renders the status page as text, for `quorate status`.
//!
//! **Invariant:** color is never the only signal. A word or a symbol always says the same thing.

pub(crate) mod layout;

use anstyle::{AnsiColor, Style};

use self::layout::{Layout, Span};
use crate::overview::{Internals, KeyRow, LevelHistory, LevelOutcome, NodeRow, severity};
use crate::phrasing::{capitalize, duration};
use crate::{Outlook, Overview, Problem};

/// A remote node can send any number of outcomes, and padding to a width above 65,535 panics.
const OUTCOMES_MAX: usize = 100;

const PLAIN: Style = Style::new();
const BOLD: Style = Style::new().bold();
const DIM: Style = Style::new().dimmed();
const RED: Style = AnsiColor::Red.on_default();
const GREEN: Style = AnsiColor::Green.on_default();
const YELLOW: Style = AnsiColor::Yellow.on_default();
const BLUE: Style = AnsiColor::Blue.on_default();
const CYAN: Style = AnsiColor::Cyan.on_default();

const INDENT: &str = "  ";
/// A narrower layout would have to break keys across lines.
const WIDTH_MIN: usize = 40;

#[derive(Clone, Copy, Debug)]
pub struct TextOptions {
    /// The number of columns. Only text that is meant to be copied can exceed it.
    pub width: usize,
    /// Whether to include Raft internals, if the overview has them.
    pub verbose: bool,
    /// Whether the output might go to a script, which needs the released `member: ` line.
    pub piped: bool,
}

impl Overview {
    /// Renders the overview with ANSI styles, which the caller strips if color isn't wanted.
    pub fn to_text(&self, options: TextOptions) -> String {
        let mut out = Layout::new(options.width.max(WIDTH_MIN));

        header(&mut out, self);
        problems(&mut out, &self.problems);
        nodes(&mut out, &self.nodes);
        keys(&mut out, self);
        rejected_requests(&mut out, &self.unsigned);
        if options.verbose
            && let Some(details) = &self.internals
        {
            internals(&mut out, details);
        }
        footer(&mut out, self, options);

        out.finish()
    }
}

fn header(out: &mut Layout, overview: &Overview) {
    let outlook = overview.headline.outlook;
    let title = capitalize(&overview.headline.title);
    out.paragraph(
        &format!("{} ", outlook.symbol()),
        &title,
        color(outlook).bold(),
    );

    if let Some(reason) = overview.reason() {
        out.paragraph(INDENT, &reason, PLAIN);
    }
    if let Some(tolerance) = &overview.fault_tolerance {
        let style = if tolerance.outlook == Outlook::Good {
            PLAIN
        } else {
            color(tolerance.outlook)
        };
        out.paragraph(INDENT, &tolerance.text, style);
    }
}

fn problems(out: &mut Layout, problems: &[Problem]) {
    for (number, problem) in (1..=problems.len()).zip(problems) {
        let (outlook, label) = severity(problem);
        let prefix = format!("{number}. ");
        let indent = " ".repeat(prefix.len());

        out.blank_line();
        let diagnosis = format!("[{label}] {}.", problem.diagnosis);
        out.paragraph(&prefix, &diagnosis, outlook.map_or(PLAIN, color));
        for paragraph in problem.fix.lines() {
            out.paragraph(&indent, paragraph, PLAIN);
        }
        for command in &problem.commands {
            out.command(&format!("{indent}{INDENT}"), command, CYAN);
        }
    }
}

fn nodes(out: &mut Layout, nodes: &[NodeRow]) {
    if nodes.is_empty() {
        return;
    }

    let rows: Vec<_> = nodes
        .iter()
        .map(|node| {
            vec![
                Span::new(&node.name, red_if(node.is_failing)),
                Span::plain(&node.address),
                Span::new(&node.state_with_downtime(), red_if(node.is_failing)),
                Span::new(&node.keys, red_if(node.lacks_keys)),
            ]
        })
        .collect();

    out.blank_line();
    out.table(&["NODE", "ADDRESS", "STATE", "KEYS"], DIM, &rows);
}

fn keys(out: &mut Layout, overview: &Overview) {
    for row in &overview.keys {
        out.blank_line();
        key(out, row);
    }

    if overview.keys.iter().any(|key| key.history.is_some()) {
        let legend =
            LevelOutcome::ALL.map(|outcome| format!("{} {}", glyph(outcome).0, outcome.label()));
        out.paragraph(INDENT, &legend.join("  "), DIM);
    }
    if overview.omitted_keys > 0 {
        let omitted = format!(
            "And {} more. `quorate cluster status` lists all keys.",
            overview.omitted_keys
        );
        out.blank_line();
        out.paragraph("", &omitted, PLAIN);
    }
}

fn key(out: &mut Layout, key: &KeyRow) {
    out.paragraph("", &format!("{} {}", key.role, key.hash), BOLD);
    if let Some(delegate) = key.delegate {
        out.paragraph(INDENT, &format!("For baker {delegate}"), PLAIN);
    }
    out.paragraph(
        INDENT,
        &capitalize(&key.summary),
        red_if(key.needs_attention),
    );
    for sentence in &key.last_signed {
        out.paragraph(INDENT, sentence, PLAIN);
    }

    if let Some(levels) = &key.history {
        level_history(out, levels);
    }
}

fn level_history(out: &mut Layout, history: &LevelHistory) {
    let room = out.width().saturating_sub(INDENT.len()).min(OUTCOMES_MAX);
    let (_, outcomes) = history
        .outcomes
        .split_at(history.outcomes.len().saturating_sub(room));

    let mut spans = vec![Span::plain(INDENT)];
    for run in outcomes.chunk_by(PartialEq::eq) {
        if let Some((symbol, style)) = run.first().copied().map(glyph) {
            spans.push(Span::new(&symbol.repeat(run.len()), style));
        }
    }
    out.line(&spans);

    let width = outcomes.len();
    let caption = format!("{INDENT}{:>width$}", history.caption(width));
    out.line(&[Span::new(&caption, DIM)]);
}

fn rejected_requests(out: &mut Layout, requests: &[String]) {
    if requests.is_empty() {
        return;
    }

    out.blank_line();
    out.paragraph("", "Requests that were not signed", BOLD);
    for request in requests {
        out.paragraph("- ", request, PLAIN);
    }
}

fn internals(out: &mut Layout, internals: &Internals) {
    let Some(cluster_id) = &internals.cluster_id else {
        return;
    };

    let mut summary = format!("Cluster {cluster_id}, term {}", internals.term);
    if let Some(format) = internals.log_format {
        summary.push_str(&format!(", active log format {format}"));
    }
    out.blank_line();
    out.paragraph("", &summary, BOLD);

    let rows: Vec<_> = internals
        .nodes
        .iter()
        .map(|node| {
            vec![
                Span::plain(&node.name),
                Span::plain(&node.id.to_string()),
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
    out.table(&header, DIM, &rows);
}

fn footer(out: &mut Layout, overview: &Overview, options: TextOptions) {
    out.blank_line();
    if options.verbose && !overview.nodes.is_empty() {
        let times: Vec<_> = overview
            .nodes
            .iter()
            .map(|node| format!("{} {}", node.name, node.fsync))
            .collect();
        out.paragraph("Last fsync: ", &times.join(", "), DIM);
    }
    if let Some(latency) = &overview.latency {
        out.paragraph("", latency, DIM);
    }
    out.paragraph("", &overview.footer, DIM);
    if let Some(url) = &overview.page_url {
        out.line(&[Span::plain("Status page: "), Span::new(url, CYAN)]);
    }

    // A person only needs the member string to add this node to a cluster.
    if let Some(internals) = &overview.internals
        && (options.piped || options.verbose || internals.cluster_id.is_none())
    {
        out.line(&[Span::plain(&format!("member: {}", internals.member))]);
    }
}

fn last_seen(age_ms: u64) -> String {
    if age_ms < 10_000 {
        format!("{age_ms} ms ago")
    } else {
        format!("{} ago", duration(age_ms / 1000))
    }
}

fn optional(value: Option<impl ToString>) -> Span {
    match value {
        Some(value) => Span::plain(&value.to_string()),
        None => Span::plain("-"),
    }
}

const fn glyph(outcome: LevelOutcome) -> (&'static str, Style) {
    match outcome {
        LevelOutcome::Attested => ("▄", GREEN),
        LevelOutcome::Block => ("█", BLUE),
        LevelOutcome::Missed => ("X", RED.bold()),
        LevelOutcome::Unsigned => ("!", RED.bold()),
        LevelOutcome::Idle => ("·", DIM),
    }
}

const fn color(outlook: Outlook) -> Style {
    match outlook {
        Outlook::Good => GREEN,
        Outlook::Warning => YELLOW,
        Outlook::Bad => RED,
    }
}

const fn red_if(is_bad: bool) -> Style {
    if is_bad { RED } else { PLAIN }
}
