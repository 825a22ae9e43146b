//! The URL of an HTTP signer, as a wallet, a baker's settings or an operator gives it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use reqwest::Url;
use tezos::PublicKeyHash;

/// `http://HOST:PORT/KEY`, with or without the key.
///
/// Parsing normalizes the URL, so use it only to compare and to connect. A wallet must get the text
/// that its owner wrote.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct SignerUrl {
    /// The URL without the key.
    pub(crate) base: Url,
    pub(crate) key: Option<PublicKeyHash>,
}

impl FromStr for SignerUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut base = Url::parse(text)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or("invalid signer URL; expected one such as http://127.0.0.1:6732")?;

        let path = base.path().to_owned();
        let (parent, last_segment) = path.rsplit_once('/').unwrap_or_default();
        let key = last_segment.parse().ok();
        if key.is_some() {
            base.set_path(parent);
        }
        Ok(Self { base, key })
    }
}

impl SignerUrl {
    /// Returns the base without a trailing slash, and the same for both spellings of a local signer.
    pub(crate) fn canonical_base(&self) -> String {
        let mut base = self.base.clone();
        if base.scheme() == "http" && base.domain() == Some("localhost") {
            base.set_ip_host(Ipv4Addr::LOCALHOST.into()).ok();
        }
        base.as_str().trim_end_matches('/').to_owned()
    }

    /// Returns whether the base is only `http://HOST:PORT`, like that of our load balancer.
    pub(crate) fn is_plain(&self) -> bool {
        let origin = self.base.origin().ascii_serialization();
        self.base.scheme() == "http" && self.base.as_str().trim_end_matches('/') == origin
    }

    /// Returns `None` if the host is a name.
    pub(crate) fn socket_address(&self) -> Option<SocketAddr> {
        let ip: IpAddr = self
            .base
            .host_str()?
            .trim_matches(['[', ']'])
            .parse()
            .ok()?;
        Some(SocketAddr::new(ip, self.base.port_or_known_default()?))
    }

    /// Returns whether the host means whichever machine or container makes the request.
    pub(crate) fn is_loopback(&self) -> bool {
        match self.socket_address() {
            Some(address) => address.ip().is_loopback() || address.ip().is_unspecified(),
            None => self.base.domain() == Some("localhost"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    #[test]
    fn a_url_is_split_into_its_base_and_its_key() {
        for (typed, base, is_plain, is_loopback) in [
            ("http://localhost:6732", "http://127.0.0.1:6732", true, true),
            ("http://[::1]:6732", "http://[::1]:6732", true, true),
            ("http://127.example:1", "http://127.example:1", true, false),
            ("https://localhost:1", "https://localhost:1", false, true),
            ("http://signer:1/a", "http://signer:1/a", false, false),
            ("http://a:b@signer:1", "http://a:b@signer:1", false, false),
        ] {
            for (suffix, key) in [("", None), ("/", None), (&format!("/{KEY}"), Some(KEY))] {
                let url: SignerUrl = format!("{typed}{suffix}").parse().unwrap();
                assert_eq!(url.canonical_base(), base);
                assert_eq!(url.key, key.map(|key| key.parse().unwrap()));
                assert_eq!((url.is_plain(), url.is_loopback()), (is_plain, is_loopback));
            }
        }

        for other in ["tcp://127.0.0.1:7732", "unix:/run/signer", "remote:tz1"] {
            other.parse::<SignerUrl>().unwrap_err();
        }
    }
}
