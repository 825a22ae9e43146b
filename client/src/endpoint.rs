//! The address of a node's signer API.

use std::fmt;
use std::str::FromStr;

/// The base URL of a node's signer API, such as `http://127.0.0.1:6732`. It can include a path.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Endpoint(
    /// Never ends with a slash, so that a route can be appended directly.
    String,
);

impl Endpoint {
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let url =
            reqwest::Url::parse(text).map_err(|error| format!("{text:?} is not a URL: {error}"))?;

        let is_http = matches!(url.scheme(), "http" | "https");
        let ends_with_path = url.query().is_none() && url.fragment().is_none();
        if !is_http || !url.has_host() || !ends_with_path {
            return Err(format!(
                "{text:?} must be an http:// or https:// URL with a host and no query or fragment"
            ));
        }

        Ok(Self(url.as_str().trim_end_matches('/').to_owned()))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_keeps_its_base_path() {
        let endpoint: Endpoint = "http://127.0.0.1:6732/signer/a/".parse().unwrap();
        assert_eq!(
            endpoint.url("/keys/tz1"),
            "http://127.0.0.1:6732/signer/a/keys/tz1"
        );

        let without_path: Endpoint = "https://signer.example".parse().unwrap();
        assert_eq!(
            without_path.url("/authorized_keys"),
            "https://signer.example/authorized_keys"
        );
    }

    #[test]
    fn only_http_urls_are_endpoints() {
        for text in [
            "",
            "127.0.0.1:6732",
            "tcp://127.0.0.1:7732",
            "http://h/p?q=1",
            "http://h/#f",
        ] {
            let error = text.parse::<Endpoint>().unwrap_err();
            assert!(error.contains(&format!("{text:?}")), "{error}");
        }
    }
}
