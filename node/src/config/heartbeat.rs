//! The setting `heartbeat_url`.

use std::fmt;

use reqwest::Url;
use serde::{Deserialize, Serialize};

/// The URL that the leader requests while all is well. Its path is a secret, so texts show only its host.
#[derive(Clone, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct HeartbeatUrl(Url);

impl HeartbeatUrl {
    /// Returns the whole URL.
    pub const fn secret(&self) -> &Url {
        &self.0
    }

    /// Checks that its path has no placeholder. Earlier versions have started with one, so this one does too.
    pub fn check(&self) -> Result<(), String> {
        let path = self.0.path();
        let is_variable = path
            .rsplit_once("/$")
            .is_some_and(|(_, name)| !name.contains(char::is_lowercase));
        // The others are `…`, `<` and `{`.
        match is_variable
            || ["...", "%E2%80%A6", "%3C", "%7B"]
                .iter()
                .any(|mark| path.contains(mark))
        {
            true => Err(format!(
                "the URL at {self} has a placeholder; copy the whole ping or push URL of your service"
            )),
            false => Ok(()),
        }
    }
}

impl TryFrom<String> for HeartbeatUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let text = tezos::typed::trim(&text);
        // A space in the middle is from a copied command, such as `curl URL`.
        let is_one = |url: &Url| {
            matches!(url.scheme(), "http" | "https") && !text.contains(char::is_whitespace)
        };
        let url = Url::parse(text).ok().filter(is_one).map(Self);
        url.ok_or("this is not one URL with http:// or https://; copy the ping or push URL of your service")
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
