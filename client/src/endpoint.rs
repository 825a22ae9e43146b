//! The address of a node's signer API.

use std::fmt;
use std::str::FromStr;

/// The URL of a node's signer API with its base path, like `http://127.0.0.1:6732/a/b`.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Endpoint(
    /// Without a slash at the end.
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
        let plain = url.query().is_none() && url.fragment().is_none();
        if !matches!(url.scheme(), "http" | "https") || !url.has_host() || !plain {
            return Err(format!(
                "{text:?} is neither http:// nor https:// with a host and nothing after the path"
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
