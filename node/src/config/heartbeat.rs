//! The `heartbeat_url` setting, which enables monitoring pings.

use std::fmt;

use reqwest::Url;
use serde::{Deserialize, Serialize};

/// The URL that the leader pings while the cluster is healthy. Its path is a secret, so `Display`
/// and `Debug` show only the origin.
#[derive(Clone, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct HeartbeatUrl(Url);

impl HeartbeatUrl {
    /// Returns the full URL, which must not be logged.
    pub const fn secret(&self) -> &Url {
        &self.0
    }

    /// Rejects a URL that still contains a placeholder from an example. This isn't part of parsing,
    /// because configurations that earlier versions accepted must keep loading.
    pub fn check(&self) -> Result<(), String> {
        let path = self.0.path();
        let is_variable = path
            .rsplit_once("/$")
            .is_some_and(|(_, name)| !name.contains(char::is_lowercase));
        // The percent-encoded markers are `…`, `<` and `{`.
        let has_marker = ["...", "%E2%80%A6", "%3C", "%7B"]
            .iter()
            .any(|marker| path.contains(marker));

        if is_variable || has_marker {
            return Err(format!(
                "the URL at {self} has a placeholder; copy the full ping or push URL from your \
                 monitoring service"
            ));
        }
        Ok(())
    }
}

impl TryFrom<String> for HeartbeatUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let text = tezos::user_input::trim(&text);
        // Whitespace suggests that part of a command was pasted, as in `URL > /dev/null`.
        if let Ok(url) = Url::parse(text)
            && matches!(url.scheme(), "http" | "https")
            && !text.contains(char::is_whitespace)
        {
            return Ok(Self(url));
        }

        Err(
            "expected a single http:// or https:// URL; copy the ping or push URL from your \
             monitoring service",
        )
    }
}

impl From<HeartbeatUrl> for String {
    fn from(url: HeartbeatUrl) -> Self {
        url.0.into()
    }
}

impl fmt::Display for HeartbeatUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.origin().ascii_serialization())
    }
}

impl fmt::Debug for HeartbeatUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HeartbeatUrl({self})")
    }
}
