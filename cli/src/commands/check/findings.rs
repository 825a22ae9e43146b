//! What `quorate check` has found.

use node::exit::ExitError;
use node::input::without_secrets;

use crate::local::output::line;

/// What a problem costs. The first is the most expensive.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Cost {
    Stake,
    RewardsNow,
    /// After the next failure, restart or cycle.
    RewardsLater,
    Little,
}

#[derive(Default)]
pub(super) struct Findings {
    /// The first line.
    pub(super) title: Option<String>,
    problems: Vec<(Cost, String)>,
    fine: Vec<&'static str>,
}

impl Findings {
    /// Notes the problems of one thing. If there are none, `fine` is true of it.
    pub(super) fn add(&mut self, fine: &'static str, cost: Cost, problems: impl IntoIterator<Item = String>) {
        let before = self.problems.len();
        self.problems.extend(problems.into_iter().map(|problem| (cost, problem)));
        if self.problems.len() == before {
            self.fine.push(fine);
        }
    }

    /// Prints them. A problem is an error, which has nothing more to say.
    pub(super) fn print(mut self, all: bool) -> Result<(), ExitError> {
        self.title.iter().for_each(|title| line(&format!("{}\n", sentence(title))));
        self.problems.sort_by_key(|(cost, _)| *cost);
        for (number, (_, problem)) in (1..).zip(&self.problems) {
            line(&format!("{number}. {}\n", sentence(problem).replace('\n', "\n   ")));
        }
        let other = if self.problems.is_empty() { "" } else { " other" };
        match self.fine.len() {
            count @ 2.. if !all => line(&format!("{count}{other} things are fine. `quorate check --all` lists them.")),
            _ => self.fine.iter().for_each(|fine| line(&format!("fine: {fine}"))),
        }
        self.problems.is_empty().then_some(()).ok_or_else(|| ExitError::failed(""))
    }
}

/// Begins a message of the node with a capital, unless it begins with a name.
fn sentence(text: &str) -> String {
    let mut text = without_secrets(text);
    let is_word = ["a ", "another ", "no ", "node ", "ready ", "the ", "this ", "your "]
        .iter()
        .any(|word| text.starts_with(word));
    if let Some(first) = text.get_mut(..1).filter(|_| is_word) {
        first.make_ascii_uppercase();
    }
    text
}
