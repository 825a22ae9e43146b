//! Prints results, and asks questions at a terminal.
//!
//! **Invariant:** no terminal code is printed, wherever a text comes from.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use node::exit::{Exit, ExitError};
use node::input::without_secrets;
use node::keys::password::Password;
use serde::Serialize;
use tezos::printed::visible;
use tezos::typed::trim;
use zeroize::Zeroizing;

use super::terminal;

/// Prints a result to standard output. A closed pipe is not an error.
pub(crate) fn line(text: &str) {
    writeln!(io::stdout(), "{}", visible(text)).ok();
}

/// Prints a note or an error to standard error, so that scripts can read the result alone.
pub(crate) fn note(text: &str) {
    writeln!(io::stderr(), "{}", visible(&without_secrets(text))).ok();
}

/// Prints a result as JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<(), ExitError> {
    let text = serde_json::to_string(value)
        .map_err(|error| ExitError::failed(format!("cannot print JSON: {error}")))?;
    writeln!(io::stdout(), "{text}").ok();
    Ok(())
}

/// Asks the operator to confirm, unless `yes` is set.
pub(crate) fn confirm(question: &str, yes: bool) -> Result<(), ExitError> {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        let what = "cannot ask for confirmation without a terminal; use `--yes`";
        return Err(ExitError::new(Exit::Config, what));
    }
    let answer = ask(&format!("{question} Type yes to continue: ")).unwrap_or_default();
    match answer.to_lowercase().as_str() {
        "yes" | "y" => Ok(()),
        _ => Err(ExitError::failed("canceled; nothing was changed")),
    }
}

/// Prints warnings, then asks the operator to confirm despite them.
pub(crate) fn confirm_despite(
    warnings: &[String],
    question: &str,
    yes: bool,
) -> Result<(), ExitError> {
    for warning in warnings {
        note(&format!("WARNING: {warning}"));
    }
    match warnings {
        [] => confirm(question, yes),
        _ => confirm(&format!("A baker may lose signatures. {question}"), yes),
    }
}

/// Asks a question, and returns the typed line.
pub(crate) fn ask(question: &str) -> Result<String, ExitError> {
    write!(io::stderr(), "{}", visible(question)).ok();
    HAS_ASKED.fetch_or(io::stdin().is_terminal(), Ordering::Relaxed);
    let mut answer = String::new();
    let bytes = io::stdin()
        .read_line(&mut answer)
        .map_err(|error| ExitError::io(format!("cannot read the terminal: {error}")))?;
    match bytes {
        0 => Err(ExitError::failed("canceled")),
        _ => Ok(trim(&answer).to_owned()),
    }
}

/// Asks for a pasted secret, which may have several lines.
pub(crate) fn pasted(
    question: &str,
    continues: impl Fn(&str) -> bool,
) -> Result<Zeroizing<String>, ExitError> {
    HAS_ASKED.store(true, Ordering::Relaxed);
    terminal::secret(question, continues)
        .map_err(|error| ExitError::io(format!("the terminal cannot be read: {error}")))
}

/// Asks for a password without showing it.
pub(crate) fn password(question: &str) -> Result<Password, ExitError> {
    let typed = pasted(question, |_| false).map_err(|error| {
        ExitError::new(
            Exit::Password,
            format!("cannot ask for a password ({error}); use `--password-file`"),
        )
    })?;
    // A copy may have empty lines around it.
    Ok(Password::new(typed.trim_matches('\n').as_bytes()))
}

/// Whether the terminal was read. Only then, its input is not meant for the shell.
static HAS_ASKED: AtomicBool = AtomicBool::new(false);

/// Ends the dialog. A secret may have been pasted at any question, and be longer than its answer.
pub(crate) fn finish() {
    if HAS_ASKED.load(Ordering::Relaxed) {
        terminal::discard_input();
    }
}
