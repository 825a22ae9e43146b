//! The routes of octez-signer. Only the last segments of a path count, because octez allows any path before
//! them (`http://host:port/path/to/signer/tz1...`).

use tezos::PublicKeyHash;

use super::error::RequestError;

/// A route of octez-signer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// `/authorized_keys`
    AuthorizedKeys,
    /// `/known_keys`
    KnownKeys,
    /// `/keys/<pkh>`
    Key(PublicKeyHash),
    /// `/bls_prove_possession/<pkh>`
    ProvePossession(PublicKeyHash),
}

impl Route {
    /// Returns the route of `path`, which must start with `base_path`. Empty segments do not count, as in
    /// octez.
    pub(crate) fn find(path: &str, base_path: &str) -> Result<Self, RequestError> {
        let below = path.strip_prefix(base_path).unwrap_or_default();
        let below = if below.starts_with('/') { below } else { "" };
        let mut backwards = below.rsplit('/').filter(|segment| !segment.is_empty());
        match (backwards.next(), backwards.next()) {
            (Some("authorized_keys"), _) => Ok(Self::AuthorizedKeys),
            (Some("known_keys"), _) => Ok(Self::KnownKeys),
            (Some(key), Some(after @ "keys")) => parse_key(after, key).map(Self::Key),
            (Some(key), Some(after @ "bls_prove_possession")) => {
                parse_key(after, key).map(Self::ProvePossession)
            }
            _ => Err(RequestError::NoRoute {
                base_path: base_path.to_owned(),
            }),
        }
    }

    /// Returns the methods of this route, as in an `allow` header.
    pub(crate) const fn allowed(&self) -> &'static str {
        match self {
            Self::Key(_) => "GET, POST",
            Self::AuthorizedKeys | Self::KnownKeys | Self::ProvePossession(_) => "GET",
        }
    }
}

/// Parses the key in a path, with the error text of octez-signer.
fn parse_key(after: &str, text: &str) -> Result<PublicKeyHash, RequestError> {
    text.parse().map_err(|error| {
        let shown: String = text.chars().take(60).collect();
        RequestError::Malformed(format!(
            "Failed to parsed an argument in path. After \"{after}\", the value \"{shown}\" is not \
             acceptable for type \"pkh\": {error}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb";

    fn no_route(base_path: &str) -> RequestError {
        let base_path = base_path.to_owned();
        RequestError::NoRoute { base_path }
    }

    #[test]
    fn a_route_is_found_under_any_base_path() {
        for base in [
            "",
            "/signer",
            "/a/b/c",
            "/keys/tz1x",
            "//odd//",
            "/authorized_keys",
        ] {
            let key = KEY.parse().unwrap();
            for (tail, route) in [
                ("/authorized_keys".to_owned(), Route::AuthorizedKeys),
                ("/known_keys/".to_owned(), Route::KnownKeys),
                (format!("/keys/{KEY}"), Route::Key(key)),
                (
                    format!("/bls_prove_possession/{KEY}"),
                    Route::ProvePossession(key),
                ),
            ] {
                let path = format!("{base}{tail}");
                assert_eq!(Route::find(&path, ""), Ok(route), "{path}");
            }
        }
    }

    #[test]
    fn unknown_paths_match_no_route() {
        for path in [
            "",
            "/",
            "/keys",
            "/keys/",
            "/mode/x",
            "/keysx/tz1abc",
            "*",
            "/tz1abc/keys",
        ] {
            assert_eq!(Route::find(path, ""), Err(no_route("")), "{path}");
        }
    }

    #[test]
    fn a_configured_base_path_is_required() {
        let route = Ok(Route::Key(KEY.parse().unwrap()));
        assert_eq!(Route::find(&format!("/a/keys/{KEY}"), "/a"), route);
        assert_eq!(Route::find(&format!("/a/b/keys/{KEY}"), "/a"), route);
        for path in [format!("/keys/{KEY}"), format!("/ab/keys/{KEY}")] {
            assert_eq!(Route::find(&path, "/a"), Err(no_route("/a")), "{path}");
        }
    }
}
