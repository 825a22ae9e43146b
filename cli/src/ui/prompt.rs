//! Asks one question at a time, on standard error.

use std::io::{self, IsTerminal as _};

use node::exit::{Exit, ExitError};
use node::input;

use crate::local::output::{self, note};

/// Returns whether nobody can answer a question.
pub(crate) fn is_script() -> bool {
    !io::stdin().is_terminal()
}

/// Returns whether an operator is at the terminal and expects questions. `yes` is the command's `--yes` option.
pub(crate) fn is_attended(yes: bool) -> bool {
    !yes && !is_script()
}

/// Returns the error for a script that lacks these options.
pub(crate) fn missing(options: &str) -> ExitError {
    ExitError::new(
        Exit::Config,
        format!("there is no terminal for questions. Add: {options}"),
    )
}

/// Prints a remark about an answer.
pub(crate) fn remark(text: &str) {
    text.lines().for_each(|line| note(&format!("  {line}")));
}

/// Asks until `check` accepts the answer. A script needs `option` instead.
pub(crate) async fn ask<T>(
    question: &str,
    default: Option<String>,
    option: &str,
    check: impl AsyncFn(&str) -> Result<T, ExitError>,
) -> Result<T, ExitError> {
    if is_script() {
        return Err(missing(option));
    }
    let shown = default
        .as_ref()
        .map(|text| format!(" [{text}]"))
        .unwrap_or_default();
    loop {
        let typed =
            Some(output::ask(&format!("{question}{shown}: "))?).filter(|text| !text.is_empty());
        if let Some(answer) = typed.as_ref().or(default.as_ref()) {
            if let Err(error) = input::check_not_secret(answer) {
                remark(&error);
                continue;
            }
            match check(answer).await {
                Ok(value) => return Ok(value),
                Err(error) => remark(&error.what),
            }
        }
    }
}

/// Asks for yes or no, unless `--yes` has answered.
pub(crate) async fn agrees(question: &str, yes: bool) -> Result<bool, ExitError> {
    if !yes && is_script() {
        note(question);
    }
    let read = async |answer: &str| match answer.to_lowercase().as_str() {
        "yes" | "y" => Ok(true),
        "no" | "n" => Ok(false),
        _ => Err(ExitError::failed("Type yes or no.")),
    };
    Ok(yes || ask(&format!("{question} (yes/no)"), None, "--yes", read).await?)
}

/// The same, but a no ends the command with this sentence.
pub(crate) async fn require(question: &str, yes: bool, otherwise: &str) -> Result<(), ExitError> {
    agrees(question, yes)
        .await?
        .then_some(())
        .ok_or_else(|| ExitError::failed(otherwise))
}

/// Chooses the words for one, or for several.
pub(crate) const fn number<'a>(count: usize, one: &'a str, several: &'a str) -> &'a str {
    if count == 1 { one } else { several }
}
