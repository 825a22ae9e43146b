//! The body of a signing request: a JSON string of hexadecimal digits, in either case.

use serde_json::error::Category;

/// Returns the bytes to sign. Errors may be logged, so they give a position and never quote the
/// body.
pub(crate) fn parse(body: &[u8]) -> Result<Vec<u8>, String> {
    let text: String = serde_json::from_slice(body).map_err(|error| describe(&error, body))?;

    if text.is_empty() {
        // This is octez-signer's wording.
        return Err("can't sign empty data".to_owned());
    }
    if text.starts_with("0x") || text.starts_with("0X") {
        return Err("remove the 0x prefix from the hexadecimal string".to_owned());
    }
    if let Some(position) = text.chars().position(|digit| !digit.is_ascii_hexdigit()) {
        return Err(format!(
            "invalid hexadecimal digit at position {position} of the string"
        ));
    }

    hex::decode(&text).map_err(|_odd| {
        let digits = text.len();
        format!("{digits} hexadecimal digits are not a whole number of bytes")
    })
}

/// Describes a JSON error in our own words, because serde_json's message would quote the value.
fn describe(error: &serde_json::Error, body: &[u8]) -> String {
    if body.iter().all(u8::is_ascii_whitespace) {
        return "expected one JSON string of hexadecimal digits, found an empty body".to_owned();
    }

    let found = match error.classify() {
        Category::Data => "a different JSON type",
        Category::Eof => "truncated input",
        Category::Syntax | Category::Io => "invalid JSON",
    };
    format!(
        "expected one JSON string of hexadecimal digits, found {found} at line {} column {}",
        error.line(),
        error.column()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_of_either_case_are_read() {
        assert_eq!(parse(b"\"11fFaB\""), Ok(vec![0x11, 0xff, 0xab]));
        assert_eq!(parse(b" \"00\"\n"), Ok(vec![0]));
        assert_eq!(parse(br#""1\u0031""#), Ok(vec![0x11]));
    }

    #[test]
    fn an_invalid_body_is_rejected_with_the_error_position() {
        for (body, expected) in [
            (
                &b""[..],
                "expected one JSON string of hexadecimal digits, found an empty body",
            ),
            (
                b" \n",
                "expected one JSON string of hexadecimal digits, found an empty body",
            ),
            (b"\"\"", "can't sign empty data"),
            (
                b"\"0x11\"",
                "remove the 0x prefix from the hexadecimal string",
            ),
            (
                b"\"111\"",
                "3 hexadecimal digits are not a whole number of bytes",
            ),
            (
                b"\"11zz\"",
                "invalid hexadecimal digit at position 2 of the string",
            ),
            (
                b"\"11z\"",
                "invalid hexadecimal digit at position 2 of the string",
            ),
            (
                b"\"1\xc3\xa9\"",
                "invalid hexadecimal digit at position 1 of the string",
            ),
            (
                b"11ff",
                "expected one JSON string of hexadecimal digits, found a different JSON type at \
                 line 1 column 2",
            ),
            (
                b"{\"data\":\"11\"}",
                "expected one JSON string of hexadecimal digits, found a different JSON type at \
                 line 1 column 0",
            ),
            (
                b"null",
                "expected one JSON string of hexadecimal digits, found a different JSON type at \
                 line 1 column 4",
            ),
            (
                b"\"11\" \"22\"",
                "expected one JSON string of hexadecimal digits, found invalid JSON at line 1 \
                 column 6",
            ),
            (
                b"\"11\"x",
                "expected one JSON string of hexadecimal digits, found invalid JSON at line 1 \
                 column 5",
            ),
            (
                b"\"11",
                "expected one JSON string of hexadecimal digits, found truncated input at line 1 \
                 column 3",
            ),
            (
                b"\"\xff\"",
                "expected one JSON string of hexadecimal digits, found invalid JSON at line 1 \
                 column 2",
            ),
        ] {
            let error = parse(body).unwrap_err();
            assert_eq!(error, expected, "{}", body.escape_ascii());
            assert!(!error.contains("11"), "a refusal repeats the payload");
        }
    }
}
