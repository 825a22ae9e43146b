//! Adds hints to errors about files that the user supplied.

use std::io;

use tezos::user_input::is_hidden;

/// Formats a file error, and suggests running as root if access was denied. Octez makes its
/// directories accessible only to their owner.
pub fn with_advice(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::PermissionDenied {
        format!("{error}; run this command as root")
    } else {
        error.to_string()
    }
}

/// Points out a typographic quote or an invisible character on the line of a TOML syntax error.
pub fn suspicious_character_hint(text: &str, error: &toml::de::Error) -> Option<String> {
    let before = text.get(..error.span()?.start)?;
    let start = before.rfind('\n').map_or(0, |end| end.saturating_add(1));
    let line = text.get(start..)?.split(['\r', '\n', '#']).next()?;
    let character = line
        .chars()
        .find(|&c| "“”„‘’‚«»´`".contains(c) || (is_hidden(c) && c != '\t'))?;

    let description = if is_hidden(character) {
        format!(
            "U+{:04X}, which is invisible in most editors",
            u32::from(character)
        )
    } else {
        format!("{character} instead of a straight quote")
    };
    Some(format!(
        "contains the character {description}; retype this line"
    ))
}
