//! Maps a URL path to one of octez-signer's routes. Only the last segments matter, because Octez
//! allows any prefix (`http://host:port/path/to/signer/tz1...`).

use tezos::PublicKeyHash;

use super::error::RequestError;

/// A route of the signer API.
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
    /// `/baker_ready/<pkh>`, which octez-signer doesn't have. It is on this port because a baker
    /// host may reach the nodes only through its load balancer.
    BakerReady(PublicKeyHash),
}

impl Route {
    /// Matches `path`, which must start with `base_path`. Like Octez, this ignores empty segments.
    pub(crate) fn find(path: &str, base_path: &str) -> Result<Self, RequestError> {
        let relative = path
            .strip_prefix(base_path)
            .filter(|rest| rest.starts_with('/'))
            .unwrap_or_default();
        let mut segments = relative.rsplit('/').filter(|segment| !segment.is_empty());
        let last = segments.next();
        let parent = segments.next();

        match (parent, last) {
            (_, Some("authorized_keys")) => Ok(Self::AuthorizedKeys),
            (_, Some("known_keys")) => Ok(Self::KnownKeys),
            (Some(parent @ "keys"), Some(key)) => parse_key(parent, key).map(Self::Key),
            (Some(parent @ "bls_prove_possession"), Some(key)) => {
                parse_key(parent, key).map(Self::ProvePossession)
            }
            (Some(parent @ "key_proof"), Some(key)) => {
                Err(RequestError::KeyProof(parse_key(parent, key)?))
            }
            (Some(parent @ "baker_ready"), Some(key)) => {
                parse_key(parent, key).map(Self::BakerReady)
            }
            _ => Err(RequestError::NoRoute {
                base_path: base_path.to_owned(),
            }),
        }
    }

    /// Returns the supported methods as the value of an `Allow` header.
    pub(crate) const fn allowed(&self) -> &'static str {
        match self {
            Self::Key(_) => "GET, POST",
            Self::BakerReady(_) => "PUT, DELETE",
            Self::AuthorizedKeys | Self::KnownKeys | Self::ProvePossession(_) => "GET",
        }
    }
}

/// Parses the key that follows the segment `after`. The error copies octez-signer's wording,
/// including its typo.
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
