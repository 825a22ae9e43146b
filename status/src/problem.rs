//! One thing that is wrong.

use std::fmt;

use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::{Code, Cost};

/// One thing that is wrong, and what to do about it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Problem {
    /// Its kind.
    pub code: Code,
    /// What it costs.
    pub cost: Cost,
    /// What is wrong, without a full stop. It names nodes, so that it is the same on each.
    pub what: String,
    /// What to do. If there are commands, it ends with where to run them.
    pub next: String,
    /// What to type, in this order.
    pub commands: Vec<String>,
    /// The key that it is about, if that is one.
    pub key: Option<PublicKeyHash>,
}

impl Problem {
    /// Creates a problem without advice.
    pub fn new(code: Code, cost: Cost, what: impl Into<String>) -> Self {
        Self {
            code,
            cost,
            what: what.into(),
            next: String::new(),
            commands: Vec::new(),
            key: None,
        }
    }

    /// Adds what to do.
    #[must_use]
    pub fn next(self, next: impl Into<String>) -> Self {
        Self {
            next: next.into(),
            ..self
        }
    }

    /// Adds what to do, and the command that this ends with.
    #[must_use]
    pub fn run(self, next: impl fmt::Display, command: impl Into<String>) -> Self {
        Self {
            commands: vec![command.into()],
            ..self.next(format!("{next}:"))
        }
    }

    pub(crate) fn about(self, key: PublicKeyHash) -> Self {
        Self {
            key: Some(key),
            ..self
        }
    }

    /// Returns whether `/baking` fails and the heartbeats stop.
    pub fn stops_baking(&self) -> bool {
        self.cost <= Cost::Now
    }
}

/// One line, for JSON and the log.
impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.what)?;
        if !self.next.is_empty() {
            write!(out, ". {}", self.next)?;
        }
        if !self.commands.is_empty() {
            write!(out, " `{}`", self.commands.join(" && "))?;
        }
        Ok(())
    }
}

/// Returns the list for a terminal, with an empty line after each problem.
pub fn numbered(problems: &[Problem]) -> String {
    let texts = (1..=problems.len()).zip(problems).map(|(number, problem)| {
        let commands = problem
            .commands
            .iter()
            .map(|command| format!("\n  {command}"))
            .collect::<Vec<_>>()
            .concat();
        let text = format!("{}.\n{}{commands}", problem.what, problem.next);
        format!("{number}. {}\n\n", text.trim_end().replace('\n', "\n   "))
    });
    texts.collect()
}
