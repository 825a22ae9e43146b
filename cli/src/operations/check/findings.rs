//! What `quorate check` has found.

use node::exit::ExitError;
use node::input::without_secrets;
use status::{Code, Cost, Problem, numbered};

use crate::Result;
use crate::ui::output::line;

/// Creates a problem that only this command can see.
pub(crate) fn found(cost: Cost, what: impl Into<String>) -> Problem {
    Problem::new(Code::Other, cost, what)
}

#[derive(Default)]
pub(crate) struct Findings {
    /// The first line.
    pub(crate) title: Option<String>,
    /// Lines that are neither good nor bad.
    pub(crate) notes: Vec<String>,
    /// Whether these are the findings with which `quorate connect` ends.
    pub(crate) is_connecting: bool,
    problems: Vec<Problem>,
    fine: Vec<&'static str>,
}

impl Findings {
    pub(crate) fn for_connect() -> Self {
        Self {
            is_connecting: true,
            ..Self::default()
        }
    }

    /// Returns the cost of a problem that fails `check` but not `connect`, because it doesn't keep the baker from connecting.
    pub(crate) const fn advisory(&self, cost: Cost) -> Cost {
        if self.is_connecting {
            Cost::Nothing
        } else {
            cost
        }
    }

    /// Notes problems that aren't listed yet. Unlike [`Self::add`], this claims nothing if there are none.
    pub(crate) fn report(&mut self, problems: impl IntoIterator<Item = Problem>) {
        for problem in problems {
            if !self
                .problems
                .iter()
                .any(|listed| listed.what == problem.what)
            {
                self.problems.push(problem);
            }
        }
    }

    /// Notes the problems of one thing. If there are none, `fine` is true of it.
    pub(crate) fn add(&mut self, fine: &'static str, problems: impl IntoIterator<Item = Problem>) {
        let before = self.problems.len();
        self.problems.extend(problems);
        if self.problems.len() == before {
            self.fine.push(fine);
        }
    }

    /// Prints them. A problem is an error, which has nothing more to say.
    pub(crate) fn print(mut self, all: bool) -> Result<()> {
        self.problems
            .sort_by_key(|problem| (problem.cost, problem.code));
        let title = self
            .title
            .map(|title| format!("{title}\n\n"))
            .unwrap_or_default();
        let other = if self.problems.is_empty() {
            ""
        } else {
            " other"
        };
        let fine = match self.fine.len() {
            count @ 2.. if !all => {
                format!("{count}{other} things are fine. `quorate check --all` lists them.")
            }
            _ => self
                .fine
                .iter()
                .map(|fine| format!("fine: {fine}"))
                .collect::<Vec<_>>()
                .join("\n"),
        };
        let notes = self
            .notes
            .iter()
            .map(|note| format!("{note}\n"))
            .collect::<Vec<_>>()
            .concat();
        line(
            without_secrets(&format!("{title}{}{notes}{fine}", numbered(&self.problems)))
                .trim_end(),
        );
        self.problems
            .iter()
            .all(|it| it.cost == Cost::Nothing)
            .then_some(())
            .ok_or_else(|| ExitError::failed(""))
    }
}
