//! Cleans up values that a user typed or pasted.
//!
//! Text copied from a web page, a chat or a block explorer often picks up quotes, invisible
//! characters or digit separators, none of which should make it invalid.

const QUOTE_PAIRS: [(char, char); 7] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('“', '”'),
    ('„', '“'),
    ('‘', '’'),
    ('«', '»'),
];

/// The thousands separators of common locales, including no-break and thin spaces.
const DIGIT_SEPARATORS: &str = ",._'’ \u{a0}\u{2009}\u{202f}";

/// Strips whitespace, invisible characters and matching quotes from both ends of `text`.
#[must_use]
pub fn trim(text: &str) -> &str {
    let mut text = text.trim_matches(is_blank);
    for (open, close) in QUOTE_PAIRS {
        if let Some(inner) = text.strip_circumfix(open, close) {
            text = inner.trim_matches(is_blank);
        }
    }
    text
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_hidden(c)
}

/// Returns whether `c` is invisible, or could be mistaken for an ordinary space.
#[must_use]
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || (c != ' ' && c.is_whitespace())
        || matches!(
            c,
            // The soft hyphen, zero-width characters and bidirectional controls.
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' |
            '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' |
            // Variation selectors.
            '\u{180b}'..='\u{180d}' | '\u{fe00}'..='\u{fe0f}' |
            // Fillers, joiners, tags and the empty Braille pattern.
            '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' |
            '\u{2800}' | '\u{3164}' | '\u{ffa0}' | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Trims a number and removes its thousands separators, as in `8,012,345`.
///
/// Irregular groups are left as they are, so that `1,5` fails to parse instead of becoming 15.
pub(crate) fn strip_digit_separators(text: &str) -> String {
    let text = trim(text);
    let separator = match text.chars().find(|c| !c.is_ascii_digit()) {
        Some(c) if DIGIT_SEPARATORS.contains(c) => c,
        _ => return text.to_owned(),
    };

    let groups: Vec<&str> = text.split(separator).collect();
    if let [first, rest @ ..] = groups.as_slice()
        && (1..=3).contains(&first.len())
        && rest.iter().all(|group| group.len() == 3)
    {
        return groups.concat();
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use crate::{ChainId, Level, PublicKeyHash};

    #[test]
    fn pasted_values_are_normalized_before_parsing() {
        for (before, after) in [
            ("", "\r"),
            (" ", " \n"),
            ("\u{feff}", "\u{a0}"),
            ("\u{e0020}", "\u{3164}"),
            ("\u{200b}“", "” "),
            ("\"", "\""),
            ("'", "'\r\n"),
        ] {
            let copied = |text: &str| format!("{before}{text}{after}");
            assert_eq!(copied("NetXdQprcVkpaWU").parse(), Ok(ChainId::MAINNET));
            assert_eq!(copied("mainnet").parse(), Ok(ChainId::MAINNET));
            assert_eq!(copied("7").parse(), Ok(Level::new(7).unwrap()));
            assert_eq!(copied("block").parse(), Ok(crate::Kind::Block));
            let key = copied("tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx");
            key.parse::<PublicKeyHash>().unwrap();
        }

        for (typed, level) in [
            ("8,012,345", Some(8_012_345)),
            ("8_012_345", Some(8_012_345)),
            ("8 012 345", Some(8_012_345)),
            ("8\u{202f}012\u{202f}345", Some(8_012_345)),
            ("12.345", Some(12_345)),
            ("1,5", None),
            ("8,012,34", None),
            ("8,012.345", None),
            (",123", None),
            ("8012345 (head)", None),
            ("-1", None),
        ] {
            assert_eq!(typed.parse().ok(), level.and_then(Level::new), "{typed}");
        }
    }
}
