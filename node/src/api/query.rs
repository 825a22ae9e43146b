//! The query string of a request.
//!
//! Like octez-signer, we ignore unknown parameters, because any Octez release can add one. A
//! parameter that we use must be unambiguous.

use std::num::IntErrorKind;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Query {
    /// `authentication=`, a signature in base58check.
    pub(crate) authentication: Option<String>,
    /// `version=`: the signature version that the client supports. It matters for tz4 only.
    pub(crate) version: Option<u8>,
    /// `bls_pk=`, a public key for the proof of possession to cover instead of the key's own.
    pub(crate) bls_pk: Option<String>,
}

impl Query {
    /// The query of `POST /keys/<pkh>`.
    pub(crate) const SIGN: &'static [&'static str] = &["authentication", "version"];
    /// The query of `GET /bls_prove_possession/<pkh>`.
    pub(crate) const PROVE: &'static [&'static str] = &["authentication", "bls_pk"];

    /// Returns the `authentication` parameter of a query whose other parameters may be invalid.
    pub(crate) fn find_authentication(text: Option<&str>) -> Option<String> {
        Self::parse(text, &["authentication"]).ok()?.authentication
    }

    /// Parses a query string. `known` lists the parameters that the route uses.
    pub(crate) fn parse(text: Option<&str>, known: &[&str]) -> Result<Self, String> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.unwrap_or_default().as_bytes()) {
            if !known.contains(&&*name) {
                continue;
            }
            if value.is_empty() {
                return Err(format!("parameter {name:?} is empty"));
            }

            let repeated = match &*name {
                "authentication" => query.authentication.replace(value.into_owned()).is_some(),
                "bls_pk" => query.bls_pk.replace(value.into_owned()).is_some(),
                _version => query.version.replace(parse_version(&value)?).is_some(),
            };
            if repeated {
                return Err(format!("parameter {name:?} appears more than once"));
            }
        }
        Ok(query)
    }
}

/// Saturates instead of failing on a large number, so that future Octez releases keep working.
fn parse_version(text: &str) -> Result<u8, String> {
    match text.parse::<u8>() {
        Ok(version) => Ok(version),
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => Ok(u8::MAX),
        Err(_) => Err(format!("version {:?} is not a number", truncated(text))),
    }
}

/// Limits how much of the client's input an error message echoes.
fn truncated(text: &str) -> String {
    text.chars().take(40).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octez_queries_are_parsed() {
        let query = Query::parse(Some("authentication=edsig%31&version=3"), Query::SIGN).unwrap();
        assert_eq!(query.authentication.as_deref(), Some("edsig1"));
        assert_eq!(query.version, Some(3));
        for (text, version) in [
            ("version=4", 4),
            ("version=1000", 255),
            ("version=100000000000000000000", 255),
        ] {
            let query = Query::parse(Some(text), Query::SIGN).unwrap();
            assert_eq!(query.version, Some(version), "a later release of Octez");
        }
        assert_eq!(Query::parse(None, Query::SIGN), Ok(Query::default()));
        assert_eq!(Query::parse(Some(""), Query::SIGN), Ok(Query::default()));
    }

    #[test]
    fn parameters_that_a_route_does_not_use_are_ignored() {
        for (text, known) in [
            ("trace=1&trace=2&flag", Query::SIGN),
            ("bls_pk=BLpk1", Query::SIGN),
            ("version=4", Query::PROVE),
        ] {
            assert_eq!(
                Query::parse(Some(text), known),
                Ok(Query::default()),
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_queries_are_rejected() {
        for (text, known, expected) in [
            (
                "version=3&version=3",
                Query::SIGN,
                r#"parameter "version" appears more than once"#,
            ),
            (
                "authentication=a&authentication=a",
                Query::SIGN,
                r#"parameter "authentication" appears more than once"#,
            ),
            (
                "authentication=",
                Query::SIGN,
                r#"parameter "authentication" is empty"#,
            ),
            ("version", Query::SIGN, r#"parameter "version" is empty"#),
            ("version=-1", Query::SIGN, r#"version "-1" is not a number"#),
        ] {
            let error = Query::parse(Some(text), known).unwrap_err();
            assert_eq!(error, expected, "{text}");
        }
    }
}
