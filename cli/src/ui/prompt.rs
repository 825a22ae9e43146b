//! Asks one question at a time, on standard error.

use std::io::{self, IsTerminal as _};
use std::sync::atomic::{AtomicBool, Ordering};

use node::exit::{Exit, ExitError};
use node::input;
use node::keys::password::Password;
use status::text::{Style, Text};
use tezos::user_input::trim;
use zeroize::Zeroizing;

use super::progress::suspend;
use super::stream::Stream;
use super::{output, terminal};
use crate::Result;

/// Whether we have read from the terminal. Until then, its input is meant for the shell.
static HAS_ASKED: AtomicBool = AtomicBool::new(false);

/// Who answers a command's yes-or-no questions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Prompt {
    /// The operator at the terminal.
    Terminal,
    /// The `--yes` option.
    AssumeYes,
    /// Nobody, so a question is a usage error.
    Unavailable,
}

impl Prompt {
    /// Chooses the mode, given the command's `--yes` option.
    pub(crate) fn new(yes: bool) -> Self {
        if yes {
            Self::AssumeYes
        } else if has_terminal() {
            Self::Terminal
        } else {
            Self::Unavailable
        }
    }

    /// Chooses the mode for a question that `--yes` may not answer.
    pub(crate) fn interactive_only() -> Self {
        Self::new(false)
    }

    pub(crate) fn is_attended(self) -> bool {
        self == Self::Terminal
    }

    pub(crate) fn assumes_yes(self) -> bool {
        self == Self::AssumeYes
    }

    /// Asks once before a change. Anything but a yes cancels the command.
    pub(crate) fn confirm(self, question: &str) -> Result<()> {
        match self {
            Self::AssumeYes => Ok(()),
            Self::Unavailable => Err(ExitError::new(
                Exit::Config,
                "cannot ask for confirmation without a terminal; use `--yes`",
            )),
            Self::Terminal => {
                let answer = read_line(&format!("{question} Type yes to continue: "));
                if answer.is_ok_and(|answer| yes_or_no(&answer) == Some(true)) {
                    return Ok(());
                }
                Err(ExitError::failed("canceled; nothing was changed"))
            }
        }
    }

    /// Prints warnings, then asks the operator to confirm despite them.
    pub(crate) fn confirm_despite(self, warnings: &[String], question: &str) -> Result<()> {
        if warnings.is_empty() {
            return self.confirm(question);
        }

        for warning in warnings {
            output::danger(warning);
        }
        self.confirm(&format!("This change has risks. {question}"))
    }

    /// Asks until the answer is yes or no, so that a typo doesn't end a long dialog.
    pub(crate) fn ask_yes_no(self, question: &str) -> Result<bool> {
        match self {
            Self::AssumeYes => Ok(true),
            Self::Unavailable => {
                output::note(question);
                Err(missing_options_error("--yes"))
            }
            Self::Terminal => loop {
                match yes_or_no(&read_answer(&format!("{question} (yes/no)"), None)?) {
                    Some(answer) => return Ok(answer),
                    None => remark("Type yes or no."),
                }
            },
        }
    }

    /// Like [`Self::ask_yes_no`], but a no ends the command with the error `declined`.
    pub(crate) fn require(self, question: &str, declined: &str) -> Result<()> {
        if !self.ask_yes_no(question)? {
            return Err(ExitError::failed(declined));
        }
        Ok(())
    }
}

fn yes_or_no(answer: &str) -> Option<bool> {
    match answer.to_lowercase().as_str() {
        "yes" | "y" => Some(true),
        "no" | "n" => Some(false),
        _ => None,
    }
}

/// Returns whether a person can be asked, regardless of `--yes`.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal()
}

/// Returns the error for a script that lacks these options.
pub(crate) fn missing_options_error(options: &str) -> ExitError {
    ExitError::new(
        Exit::Config,
        format!("cannot prompt without a terminal. Add: {options}"),
    )
}

/// Prints a remark about an answer.
pub(crate) fn remark(text: &str) {
    for line in text.lines() {
        output::paragraph(&format!("  {line}"));
    }
}

/// Asks for a value until `check` accepts it. A script must pass `option` instead.
pub(crate) async fn ask<T>(
    question: &str,
    default: Option<String>,
    option: &str,
    check: impl AsyncFn(&str) -> Result<T>,
) -> Result<T> {
    if !has_terminal() {
        return Err(missing_options_error(option));
    }

    loop {
        match check(&read_answer(question, default.as_deref())?).await {
            Ok(value) => return Ok(value),
            Err(error) => remark(&error.message),
        }
    }
}

/// Asks until the answer is neither empty nor a secret key that was pasted by mistake.
fn read_answer(question: &str, default: Option<&str>) -> Result<String> {
    let hint = default.map_or_default(|text| format!(" [{text}]"));
    loop {
        let typed = read_line(&format!("{question}{hint}: "))?;
        let answer = match (typed.as_str(), default) {
            ("", None) => continue,
            ("", Some(default)) => default,
            (typed, _) => typed,
        };
        match input::check_not_secret(answer) {
            Ok(()) => return Ok(answer.to_owned()),
            Err(error) => remark(&error),
        }
    }
}

/// Asks once, and returns the typed line.
pub(crate) fn read_line(question: &str) -> Result<String> {
    HAS_ASKED.fetch_or(has_terminal(), Ordering::Relaxed);

    // Wrapping would drop the space before the cursor.
    let question = Text::plain(question.trim_end()).then(Style::Verbatim, " ");
    let mut answer = String::new();
    let read = suspend(|| {
        Stream::Stderr.write(&question.render(Stream::Stderr.width()));
        io::stdin().read_line(&mut answer)
    });

    match read {
        Ok(0) => Err(ExitError::failed("canceled")),
        Ok(_) => Ok(trim(&answer).to_owned()),
        Err(error) => Err(ExitError::io(format!("cannot read the terminal: {error}"))),
    }
}

/// Asks for a pasted secret, which may have several lines.
pub(crate) fn read_pasted_secret(
    question: &str,
    is_incomplete: impl Fn(&str) -> bool,
) -> Result<Zeroizing<String>> {
    HAS_ASKED.store(true, Ordering::Relaxed);
    suspend(|| terminal::read_secret(question, is_incomplete))
        .map_err(|error| ExitError::io(format!("cannot read the terminal: {error}")))
}

/// Asks for a password without showing it.
pub(crate) fn password(question: &str) -> Result<Password> {
    let typed = read_pasted_secret(question, |_| false).map_err(|error| {
        ExitError::new(
            Exit::Password,
            format!("cannot ask for a password ({error}); use `--password-file`"),
        )
    })?;
    // A pasted password may have empty lines around it.
    Ok(Password::new(typed.trim_matches('\n').as_bytes()))
}

/// Discards unread input, so that the rest of a pasted secret doesn't reach the shell. The operator
/// may have pasted one at any question.
pub(crate) fn finish() {
    if HAS_ASKED.load(Ordering::Relaxed) {
        terminal::discard_input();
    }
}

/// Chooses the singular or the plural.
pub(crate) const fn singular_or_plural<'a>(
    count: usize,
    one: &'a str,
    several: &'a str,
) -> &'a str {
    if count == 1 { one } else { several }
}
