//! Cleans up the strings in `node.toml` before they are deserialized.

use std::ops::Range;
use std::path::Path;

use tezos::user_input::trim;
use toml::Spanned;
use toml::de::DeValue;

use crate::input;

/// These settings are passed to an HSM or its library, where any character can be significant.
const VERBATIM_SETTINGS: [&str; 6] = [
    "environment",
    "label",
    "sealing_key",
    "serial",
    "token",
    "uri",
];

/// Trims the strings under `value` and expands a leading `~`. Variables are never substituted: a
/// `$VAR` is an error, as is a `~user` without a home directory. Returns each error with its span.
/// `dir` is the directory of `node.toml`.
///
/// Before deserialization, we can't tell which settings are paths, so anything but a URL is treated
/// as one. The others benefit too, since `name = "$HOSTNAME"` is the same mistake.
pub(super) fn normalize_strings(
    value: &mut DeValue<'_>,
    dir: &Path,
) -> Vec<(Range<usize>, String)> {
    let mut errors = Vec::new();
    for child in children(value) {
        let span = child.span();
        let DeValue::String(text) = child.get_mut() else {
            errors.extend(normalize_strings(child.get_mut(), dir));
            continue;
        };

        match normalize(text, dir) {
            Ok(normalized) => *text = normalized.into(),
            Err(error) => errors.push((span, error)),
        }
    }
    errors
}

/// Returns the values directly inside a table or array, except for the verbatim settings.
fn children<'a, 'de>(value: &'a mut DeValue<'de>) -> Vec<&'a mut Spanned<DeValue<'de>>> {
    match value {
        DeValue::Table(table) => table
            .iter_mut()
            .filter(|(name, _)| !VERBATIM_SETTINGS.contains(&&**name.get_ref()))
            .map(|(_, value)| value)
            .collect(),
        DeValue::Array(array) => array.iter_mut().collect(),
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_) => Vec::new(),
    }
}

fn normalize(text: &str, dir: &Path) -> Result<String, String> {
    // A password or token in a URL can contain `$`, which isn't a shell variable there. The second
    // test matches a URL without its scheme, `user:password@host:8732`, but not `/mnt/a@b`.
    let is_url = text.contains("://") || (text.contains('@') && !text.contains('/'));
    if is_url {
        return Ok(trim(text).to_owned());
    }

    // `expand_path` also trims, and it is what rejects `$VAR`.
    let expanded = input::expand_path(text);
    let is_unchanged = expanded.as_deref() == Ok(Path::new(text));
    // Earlier versions took paths literally, so a node's data may be in a directory named `~` or
    // `$HOME`. A path that exists as written is therefore kept, untrimmed and without an error.
    if is_unchanged || dir.join(text).exists() {
        return Ok(text.to_owned());
    }
    Ok(expanded?.to_string_lossy().into_owned())
}
