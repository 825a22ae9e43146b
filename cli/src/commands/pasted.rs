//! Reads the arguments as the person who typed or pasted them meant them.

use std::ffi::OsString;

use tezos::printed::line;
use tezos::typed::{is_hidden, trim};

use crate::ui::output;

/// Returns the arguments without hidden characters, spaces and quotes around them, and with each member of a
/// cluster as a separate one.
pub(super) fn clean_arguments(typed: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    typed.into_iter().flat_map(argument).collect()
}

fn argument(typed: OsString) -> Vec<OsString> {
    let Some(text) = typed.to_str() else {
        return vec![typed];
    };
    if text.contains("#sha256:") && !text.starts_with('-') {
        // A shell passes on `"$MEMBERS"` as one argument, and people write commas or semicolons between them.
        let members = text
            .split([' ', ',', ';', '\t', '\r', '\n'])
            .map(|member| trim(member.trim_end_matches('.')));
        return members
            .filter(|member| !member.is_empty())
            .map(OsString::from)
            .collect();
    }
    let meant = match text.split_once('=') {
        Some((option, value)) if option.starts_with("--") => format!("{option}={}", trim(value)),
        Some(_) | None => trim(text).to_owned(),
    };
    vec![meant.into()]
}

/// Names the arguments that have a hidden character, which the error of a wrong argument does not show.
pub(super) fn report_invisible_characters(arguments: &[OsString]) {
    let texts = arguments.iter().filter_map(|argument| argument.to_str());
    for text in texts.filter(|text| text.contains(is_hidden)) {
        output::error(&format!(
            "no terminal shows a character in {}; type this again",
            line(text)
        ));
    }
}
