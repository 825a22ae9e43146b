//! Values as people type and copy them: with a space or quotes around them, or with a character that no
//! editor shows.

/// Returns a typed value without what surrounds it: white space, hidden characters, and quotes.
#[must_use]
pub fn trim(text: &str) -> &str {
    let is_around = |c: char| c.is_whitespace() || is_hidden(c);
    let mut text = text.trim_matches(is_around);
    let quotes = ["\"\"", "''", "``", "“”", "„“", "‘’", "«»"];
    for pair in quotes {
        let mut pair = pair.chars();
        if let (Some(start), Some(end)) = (pair.next(), pair.next())
            && let Some(inner) = text.strip_prefix(start)
            && let Some(inner) = inner.strip_suffix(end)
        {
            text = inner.trim_matches(is_around);
        }
    }
    text
}

/// Returns whether no editor shows this character, or shows it as a usual space.
#[must_use]
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || c != ' ' && c.is_whitespace()
        || matches!(
            c,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' |
            '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' |
            // Fillers, joiners, tags and the empty Braille pattern.
            '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180d}' |
            '\u{2800}' | '\u{3164}' | '\u{ffa0}' | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Returns a number without the marks between groups of three digits, as in `8,012,345`.
pub(crate) fn strip_digit_separators(text: &str) -> String {
    let text = trim(text);
    let mark = text.chars().find(|c| !c.is_ascii_digit());
    let is_mark = |mark: &char| ",._'’ \u{a0}\u{2009}\u{202f}".contains(*mark);
    if let Some(mark) = mark.filter(is_mark) {
        let groups: Vec<&str> = text.split(mark).collect();
        let is_group = |group: &&str| group.len() == 3;
        let starts = |first: &&str| (1..=3).contains(&first.len());
        if groups.first().is_some_and(starts) && groups.iter().skip(1).all(is_group) {
            return groups.concat();
        }
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use crate::{ChainId, Level, PublicKeyHash};

    #[test]
    fn pasted_values_are_normalized_before_parsing() {
        for around in [
            ("", "\r"),
            (" ", " \n"),
            ("\u{feff}", "\u{a0}"),
            ("\u{e0020}", "\u{3164}"),
            ("\u{200b}“", "” "),
            ("\"", "\""),
            ("'", "'\r\n"),
        ] {
            let copied = |text: &str| format!("{}{text}{}", around.0, around.1);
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
