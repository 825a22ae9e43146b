//! Interprets the URI of a remote signer that a baker depends on, and finds out whether that signer
//! is still there.

use std::fmt;
use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use reqwest::Url;
use tezos::PublicKeyHash;

use super::octez::Program;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Where a remote signer listens. Unlike its URI, this can't contain a password.
pub(crate) enum SignerSocket {
    Tcp(String),
    Unix(String),
}

impl SignerSocket {
    /// Returns `None` for a URI without an address, such as that of a Ledger.
    pub(crate) fn from_uri(uri: &str) -> Option<Self> {
        let url = Url::parse(uri).ok()?;
        if url.scheme() == "unix" {
            return Some(Self::Unix(url.path().to_owned()));
        }

        let (host, port) = url.host_str().zip(url.port_or_known_default())?;
        Some(Self::Tcp(format!("{host}:{port}")))
    }

    /// Returns whether this address means the same to us as to a baker, which may be in a container.
    pub(crate) fn is_shared_with(&self, baker: &Program) -> bool {
        match self {
            Self::Tcp(_) => !baker.has_own_network(),
            Self::Unix(_) => baker.container.is_none(),
        }
    }

    /// Returns whether nothing accepts a connection there. This blocks for up to a few seconds.
    pub(crate) fn is_down(&self) -> bool {
        match self {
            Self::Tcp(address) => address
                .to_socket_addrs()
                .unwrap_or_default()
                .all(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_err()),
            // Without root, we may not be allowed to use a socket that works for the baker.
            Self::Unix(path) => UnixStream::connect(path)
                .is_err_and(|error| error.kind() != ErrorKind::PermissionDenied),
        }
    }
}

impl fmt::Display for SignerSocket {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Tcp(text) | Self::Unix(text)) = self;
        out.write_str(text)
    }
}

/// Returns the URI under which a wallet reaches `key` in a default remote signer, unless the
/// signer's own URI may contain credentials.
pub(crate) fn printable_key_uri(signer: &str, key: PublicKeyHash) -> Option<String> {
    if signer.starts_with("unix:") {
        return Some(format!("{signer}?pkh={key}"));
    }
    if signer.contains(['@', '?']) {
        return None;
    }
    Some(format!("{}/{key}", signer.trim_end_matches('/')))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_keys_uri_has_the_form_that_octez_expects_and_no_password() {
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
        for (signer, before_key) in [
            ("http://127.0.0.1:20090/", "http://127.0.0.1:20090/"),
            ("tcp://signer:7732", "tcp://signer:7732/"),
            ("unix:/run/signer", "unix:/run/signer?pkh="),
        ] {
            let uri = printable_key_uri(signer, key.parse().unwrap());
            assert_eq!(uri, Some(format!("{before_key}{key}")));
        }

        let with_password = "https://user:password@signer";
        assert_eq!(printable_key_uri(with_password, key.parse().unwrap()), None);
    }

    #[test]
    fn a_signer_is_down_once_it_stops_listening_on_any_transport() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let unix = UnixListener::bind(&socket).unwrap();
        let tcp = TcpListener::bind("127.0.0.3:0").unwrap();
        let address = tcp.local_addr().unwrap();

        let signers = [
            format!("http://user:secret@{address}/"),
            format!("tcp://{address}"),
            format!("unix:{}?pkh=tz1", socket.display()),
        ]
        .map(|uri| SignerSocket::from_uri(&uri).unwrap());
        assert_eq!(signers[0].to_string(), address.to_string());
        assert!(!signers.iter().any(SignerSocket::is_down));

        drop((unix, tcp));
        assert!(signers.iter().all(SignerSocket::is_down));
    }
}
