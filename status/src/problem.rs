//! A diagnosis together with its fix.

use std::fmt;

use rules::NodeId;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::{Code, Severity};

/// Something that is wrong, and how to fix it.
///
/// The serialized names are part of the released JSON output, so they can't change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Problem {
    pub code: Code,
    /// Lower values are more serious, and `Now` means that rewards are being lost.
    #[serde(rename = "cost")]
    pub severity: Severity,
    /// The diagnosis, without a final period. It uses node names, so it reads the same everywhere.
    #[serde(rename = "what")]
    pub diagnosis: String,
    /// If there are commands, this ends by saying where to run them.
    #[serde(rename = "next")]
    pub fix: String,
    /// The commands to run, in order.
    pub commands: Vec<String>,
    /// The affected key, if the problem concerns a single key.
    pub key: Option<PublicKeyHash>,
    /// The affected baker, if the problem concerns a single one and we know which.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delegate: Option<PublicKeyHash>,
    /// Whether `quorate check` passes despite this problem.
    #[serde(
        default,
        rename = "advisory",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_advisory: bool,
    /// The affected node, if the problem concerns a single node.
    #[serde(skip)]
    pub(crate) node: Option<NodeId>,
    /// Tells apart unrelated conditions that share a code.
    #[serde(skip)]
    pub(crate) aspect: Option<&'static str>,
    /// Whether the problem becomes `Soon` if it lasts.
    #[serde(skip)]
    pub(crate) escalates: bool,
}

impl Problem {
    /// Creates a problem without advice.
    pub fn new(code: Code, severity: Severity, diagnosis: impl Into<String>) -> Self {
        Self {
            code,
            severity,
            diagnosis: diagnosis.into(),
            fix: String::new(),
            commands: Vec::new(),
            key: None,
            delegate: None,
            is_advisory: false,
            node: None,
            aspect: None,
            escalates: false,
        }
    }

    /// Adds a fix.
    #[must_use]
    pub fn with_fix(self, fix: impl Into<String>) -> Self {
        Self {
            fix: fix.into(),
            ..self
        }
    }

    /// Adds a fix that leads up to a command. A colon is appended to `fix`.
    #[must_use]
    pub fn with_command(self, fix: impl fmt::Display, command: impl Into<String>) -> Self {
        self.with_commands(fix, vec![command.into()])
    }

    /// Like `with_command`. Each command has its own line, so that `sudo` can precede it.
    #[must_use]
    pub fn with_commands(self, fix: impl fmt::Display, commands: Vec<String>) -> Self {
        Self {
            commands,
            ..self.with_fix(format!("{fix}:"))
        }
    }

    pub(crate) fn with_key(self, key: PublicKeyHash) -> Self {
        Self {
            key: Some(key),
            ..self
        }
    }

    pub(crate) fn with_delegate(self, delegate: PublicKeyHash) -> Self {
        Self {
            delegate: Some(delegate),
            ..self
        }
    }

    pub(crate) fn with_node(self, node: NodeId) -> Self {
        Self {
            node: Some(node),
            ..self
        }
    }

    pub(crate) fn with_aspect(self, aspect: &'static str) -> Self {
        Self {
            aspect: Some(aspect),
            ..self
        }
    }

    /// Marks a safeguard that has stopped working, but that routine maintenance also interrupts.
    /// It becomes `Soon` only once it has [lasted](crate::AlertState::lasting_topics), so that a
    /// restart changes no exit code.
    pub(crate) fn escalating(self) -> Self {
        Self {
            escalates: true,
            ..self
        }
    }

    pub const fn is_missing_attestations(&self) -> bool {
        matches!(self.code, Code::BakerSilent | Code::Missed)
    }

    /// Returns whether `/baking` fails and the monitoring pings stop.
    pub fn stops_baking(&self) -> bool {
        self.severity <= Severity::Now
    }

    pub fn is_warning_or_worse(&self) -> bool {
        self.severity <= Severity::Later
    }

    /// Returns the severity by which to rank and label this problem on a screen.
    pub fn display_severity(&self) -> Severity {
        // No alert fires during the first minutes, but whoever is looking should act now.
        if self.code == Code::BakerSilent && self.severity == Severity::Later {
            return Severity::Now;
        }
        self.severity
    }
}

/// Formats the problem compactly, for JSON and the log.
impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.diagnosis)?;
        if !self.fix.is_empty() {
            write!(out, ". {}", self.fix)?;
        }
        if !self.commands.is_empty() {
            write!(out, " `{}`", self.commands.join("`, `"))?;
        }
        Ok(())
    }
}

/// Formats a numbered list, with a blank line after each problem.
pub fn numbered_list(problems: &[Problem]) -> String {
    let mut list = String::new();
    for (number, problem) in (1..=problems.len()).zip(problems) {
        let mut item = format!("{}.\n{}", problem.diagnosis, problem.fix);
        for command in &problem.commands {
            item.push_str(&format!("\n  {command}"));
        }

        let label = format!("{number}. ");
        let line_break = format!("\n{}", " ".repeat(label.len()));
        let indented = item.trim_end().replace('\n', &line_break);
        list.push_str(&format!("{label}{indented}\n\n"));
    }
    list
}
