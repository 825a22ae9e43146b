//! Error texts about input: they show what no editor shows, and hide what is secret.

use std::io;

use tezos::typed::is_hidden;

/// Returns the text of an error about a file. The directories of octez are only for their owners.
pub fn with_advice(error: &io::Error) -> String {
    match error.kind() == io::ErrorKind::PermissionDenied {
        true => format!("{error}; run this command as root"),
        false => error.to_string(),
    }
}

/// Names a quote or space in the line of an error that only looks like the right one.
pub fn odd_character(text: &str, error: &toml::de::Error) -> Option<String> {
    let before = text.get(..error.span()?.start)?;
    let start = before.rfind('\n').map_or(0, |end| end.saturating_add(1));
    let line = text.get(start..)?.split(['\r', '\n', '#']).next()?;
    let is_odd = |c: &char| "“”„‘’‚«»´`".contains(*c) || is_hidden(*c) && *c != '\t';
    let odd = line.chars().find(is_odd)?;
    let odd = match is_hidden(odd) {
        true => format!("U+{:04X}, which no editor shows", u32::from(odd)),
        false => format!("{odd} instead of a straight quote"),
    };
    Some(format!("has the character {odd}; type this line again"))
}

/// Returns whether a word starts like a secret key, plain or encrypted.
pub fn starts_secret_key(word: &str) -> bool {
    let rest = |curve: &&str| word.strip_prefix(*curve);
    let rest = ["ed", "sp", "p2", "BL"].iter().find_map(rest);
    rest.is_some_and(|rest| rest.starts_with("sk") || rest.starts_with("esk"))
}

/// The lengths from which on a word is a part of a key, and is too long to read.
const SECRET_BYTES_MIN: usize = 16;
const WORD_BYTES_MAX: usize = 512;

/// What stands in a text in place of a secret key.
const KEY_PLACEHOLDER: &str = "(a secret key)";

/// Checks that a typed value has no secret key. As the name of a host, it would go to a DNS server.
pub fn check_not_secret(typed: &str) -> Result<(), String> {
    match without_secrets(typed).contains(KEY_PLACEHOLDER) {
        true => {
            Err("this is a secret key, which does not belong here; it was sent nowhere".to_owned())
        }
        false => Ok(()),
    }
}

/// Returns an error text without the input that a parser has repeated in it and that may be secret: secret
/// keys, passwords in URLs, and values in the place of something else.
/// People paste a key into the wrong place, or name the wrong file.
pub fn without_secrets(error: &str) -> String {
    let lines = error.split_inclusive('\n').map(|line| {
        let line = remove_between(line, "invalid type: string", ", expected ");
        remove_between(&line, "invalid type: integer", ", expected ")
    });
    let error: String = lines.collect();
    let error: String = error
        .split_inclusive(char::is_whitespace)
        .map(|word| remove_between(word, "://", "@"))
        .collect();
    let is_end = |c: char| !c.is_ascii_alphanumeric();
    // A hidden character in a key, or its code, does not end the key.
    let joins = |c: char| is_hidden(c) && !c.is_ascii() || "\\{}".contains(c);
    let mut in_key = false;
    let words = error.split_inclusive(is_end).flat_map(|piece| {
        let (word, end) = piece.split_at(piece.trim_end_matches(is_end).len());
        let is_joined = end.contains(joins);
        let is_key = starts_secret_key(word) && (is_joined || word.len() >= SECRET_BYTES_MIN);
        let shown = match word.len() {
            _ if in_key => "",
            _ if is_key => KEY_PLACEHOLDER,
            WORD_BYTES_MAX.. => "(a long text)",
            _ => word,
        };
        in_key = (in_key || is_key) && is_joined;
        [shown, if in_key { "" } else { end }]
    });
    words.collect()
}

/// Leaves out everything between the first `start` and the last `end`.
fn remove_between(text: &str, start: &str, end: &str) -> String {
    let parts = text
        .split_once(start)
        .and_then(|(before, rest)| Some((before, rest.rsplit_once(end)?.1)));
    parts.map_or_else(
        || text.to_owned(),
        |(before, after)| [before, start, end, after].concat(),
    )
}
