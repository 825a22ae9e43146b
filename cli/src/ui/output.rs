//! Prints results to standard output and everything else to standard error, so that scripts can
//! read the result alone. Secrets are redacted on standard error.

use std::io::{self, Write as _};

use node::exit::ExitError;
use node::input::without_secrets;
use serde::Serialize;
use status::text::{Style, Table, Text};

use super::progress::suspend;
use super::stream::{self, Stream};
use crate::Result;

/// Prints a result without styling or wrapping it.
pub fn line(text: &str) {
    print(&Text::new(Style::Verbatim, text));
}

/// Prints a result, which is styled and wrapped on a terminal.
pub fn print(text: &Text) {
    write_line(Stream::Stdout, text);
}

pub fn table(table: &Table) {
    suspend(|| Stream::Stdout.write(&table.render()));
}

/// Prints a result as JSON.
pub fn json(value: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string(value)
        .map_err(|error| ExitError::failed(format!("cannot print JSON: {error}")))?;

    // JSON leaves DEL and the C1 controls unescaped, and some terminals act on them.
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    suspend(|| stream::record(writeln!(io::stdout(), "{escaped}")));
    Ok(())
}

/// Runs a library's function that prints to standard output by itself.
pub(crate) fn print_with(print: impl FnOnce() -> io::Result<()>) {
    stream::record(print());
}

/// Returns whether everything so far has been written to standard output.
pub(crate) fn is_complete() -> bool {
    stream::flush().is_ok()
}

/// Fails if any part of the result couldn't be written. A closed pipe is not an error, because a
/// reader such as `head` closes it on purpose.
pub(crate) fn finish() -> Result<()> {
    match stream::flush() {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(ExitError::io(format!(
            "cannot write to standard output: {error}; the output is incomplete, but any changes \
             that the command made remain in effect"
        ))),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prints to standard error without styling or wrapping.
pub fn note(text: &str) {
    eprint(&Text::new(Style::Verbatim, text));
}

/// Prints to standard error, styled and wrapped on a terminal.
pub fn eprint(text: &Text) {
    write_line(Stream::Stderr, &text.map(without_secrets));
}

/// Prints prose to standard error, wrapped on a terminal.
pub fn paragraph(text: &str) {
    eprint(&Text::plain(text));
}

/// Prints an introduction, followed by a command to copy.
pub(crate) fn command(introduction: &str, command: &str) {
    paragraph(&format!("{introduction}\n"));
    for line in command.lines() {
        eprint(&Text::new(Style::Command, format!("    {line}")));
    }
}

pub fn warning(text: &str) {
    labeled(Style::Warning, "warning:", text);
}

/// Prints a warning about something that can cost signatures, keys or funds.
pub fn danger(text: &str) {
    labeled(Style::Warning, "WARNING:", text);
}

/// Prints an error. `Machine::last_exit_error` looks for this label in the log of a node.
pub fn error(text: &str) {
    labeled(Style::Error, "quorate:", text);
}

fn labeled(style: Style, label: &str, text: &str) {
    eprint(&Text::new(style, label).then(Style::Plain, format!(" {text}")));
}

fn write_line(stream: Stream, text: &Text) {
    let line = text.render(stream.width()) + "\n";
    suspend(|| stream.write(&line));
}
