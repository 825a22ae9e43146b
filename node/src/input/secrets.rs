//! Keeps secrets out of error messages.
//!
//! Users sometimes paste a key into the wrong place or pass the wrong file, and parsers tend to
//! echo the input that they reject.

use tezos::TextPrefixes;
use tezos::user_input::is_hidden;

/// Shorter words aren't treated as keys, so that a host name such as `spsk.example` is allowed.
const SECRET_BYTES_MIN: usize = 16;

/// Words of this length or more are unreadable, and are replaced by a placeholder.
const WORD_BYTES_MAX: usize = 512;

const KEY_PLACEHOLDER: &str = "(a secret key)";

/// Returns whether `word` has the prefix of a plain or encrypted secret key.
pub fn starts_secret_key(word: &str) -> bool {
    TextPrefixes::all().any(|prefixes| {
        word.starts_with(prefixes.secret_key) || word.starts_with(prefixes.encrypted_key)
    })
}

/// Rejects a value that contains a secret key. If it were used as a host name, for example, the key
/// would be sent to a DNS server.
pub fn check_not_secret(input: &str) -> Result<(), String> {
    if without_secrets(input).contains(KEY_PLACEHOLDER) {
        return Err(
            "this is a secret key, which does not belong here; it has not been sent anywhere"
                .to_owned(),
        );
    }
    Ok(())
}

/// Removes secret keys, URL credentials and the values quoted by serde's type errors.
pub fn without_secrets(error: &str) -> String {
    let without_values: String = error
        .split_inclusive('\n')
        .map(|line| remove_between(line, "invalid type: string", ", expected "))
        .map(|line| remove_between(&line, "invalid type: integer", ", expected "))
        .collect();
    let without_credentials: String = without_values
        .split_inclusive(char::is_whitespace)
        .map(|word| remove_between(word, "://", "@"))
        .collect();
    redact_keys(&without_credentials)
}

/// Replaces secret keys and overlong words with placeholders.
fn redact_keys(text: &str) -> String {
    let mut redacted = String::new();
    // Whether the current word is the rest of a key whose placeholder was already written.
    let mut in_key = false;

    for piece in text.split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let continues = separator.contains(can_interrupt_key);
        let starts_key = starts_secret_key(word) && (continues || word.len() >= SECRET_BYTES_MIN);

        if !in_key {
            if starts_key {
                redacted.push_str(KEY_PLACEHOLDER);
            } else if word.len() >= WORD_BYTES_MAX {
                redacted.push_str("(long value omitted)");
            } else {
                redacted.push_str(word);
            }
        }

        in_key = (in_key || starts_key) && continues;
        if !in_key {
            redacted.push_str(separator);
        }
    }
    redacted
}

fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric()
}

/// A pasted key can contain an invisible character, which a parser may print as `\u{200b}`. What
/// follows that character is still part of the key.
fn can_interrupt_key(character: char) -> bool {
    (is_hidden(character) && !character.is_ascii()) || "\\{}".contains(character)
}

/// Removes everything between the first `start` and the last `end`.
fn remove_between(text: &str, start: &str, end: &str) -> String {
    if let Some((before, rest)) = text.split_once(start)
        && let Some((_, after)) = rest.rsplit_once(end)
    {
        return [before, start, end, after].concat();
    }
    text.to_owned()
}
