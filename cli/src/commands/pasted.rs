//! Cleans up arguments that were pasted from a web page, a chat or a script written on Windows.

use std::ffi::OsString;

use tezos::user_input::trim;

/// Strips whitespace, quotes and invisible characters from both ends of each argument, and splits
/// lists of cluster members into separate arguments.
pub(super) fn clean_arguments(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    arguments.into_iter().flat_map(clean).collect()
}

fn clean(argument: OsString) -> Vec<OsString> {
    let Some(text) = argument.to_str() else {
        return vec![argument];
    };
    if text.contains("#sha256:") && !text.starts_with('-') {
        return split_members(text);
    }

    let cleaned = match text.split_once('=') {
        Some((option, value)) if option.starts_with("--") => format!("{option}={}", trim(value)),
        Some(_) | None => trim(text).to_owned(),
    };
    vec![cleaned.into()]
}

/// A quoted `"$MEMBERS"` arrives as a single argument, and may be punctuated like a sentence.
fn split_members(list: &str) -> Vec<OsString> {
    list.split([' ', ',', ';', '\t', '\r', '\n'])
        .map(|member| trim(member.trim_end_matches('.')))
        .filter(|member| !member.is_empty())
        .map(OsString::from)
        .collect()
}
