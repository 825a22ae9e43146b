//! The address of a client, for the log and the status.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use hyper::Request;

/// The address of a client.
///
/// **Invariant:** nothing is decided by it, because every client can write the header.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClientAddress {
    /// The other end of the connection.
    connection: Option<IpAddr>,
    /// The client that the other end reports, if that is a load balancer.
    reported: Option<IpAddr>,
}

impl ClientAddress {
    /// Reads the address of the connection, which the HTTP server adds, and `X-Forwarded-For`.
    pub fn of<B>(request: &Request<B>) -> Self {
        // Each load balancer adds the address that it sees at the end.
        let headers = request.headers().get_all("x-forwarded-for");
        let last = headers
            .iter()
            .next_back()
            .and_then(|value| value.to_str().ok()?.rsplit(',').next());
        Self {
            connection: request.extensions().get().map(SocketAddr::ip),
            reported: last.and_then(|text| parse(text.trim())),
        }
    }

    /// Returns the host that opened the connection, ignoring any client that it reports.
    pub(crate) fn host(self) -> Option<IpAddr> {
        self.connection.map(|address| address.to_canonical())
    }

    /// Returns whether there is anything to show.
    pub(crate) const fn is_known(self) -> bool {
        self.connection.is_some() || self.reported.is_some()
    }
}

/// Parses an address. Some load balancers add the port.
fn parse(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse().ok().as_ref().map(SocketAddr::ip);
    text.parse().ok().or_else(with_port)
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.reported, self.connection) {
            (Some(client), Some(balancer)) => {
                write!(out, "{client} (reported by the balancer at {balancer})")
            }
            (Some(client), None) => write!(out, "{client} (reported by the balancer)"),
            (None, Some(client)) => write!(out, "{client}"),
            (None, None) => out.write_str("an unknown address"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(connection: Option<&str>, headers: &[&str]) -> String {
        let mut request = Request::builder();
        for header in headers {
            request = request.header("X-Forwarded-For", *header);
        }
        let mut request = request.body(()).unwrap();
        if let Some(address) = connection {
            let address: SocketAddr = address.parse().unwrap();
            request.extensions_mut().insert(address);
        }
        ClientAddress::of(&request).to_string()
    }

    #[test]
    fn the_client_is_the_last_address_in_x_forwarded_for() {
        let balancer = Some("10.0.0.9:40000");
        assert_eq!(shown(balancer, &[]), "10.0.0.9");
        for headers in [
            &["10.0.0.7"][..],
            &["1.2.3.4, 10.0.0.7"],
            &["1.2.3.4", "10.0.0.7"],
            &["10.0.0.7:5000"],
        ] {
            let expected = "10.0.0.7 (reported by the balancer at 10.0.0.9)";
            assert_eq!(shown(balancer, headers), expected, "{headers:?}");
        }
        for header in ["", "unknown", "10.0.0.7\t<script>", "10.0.0.7,"] {
            assert_eq!(shown(balancer, &[header]), "10.0.0.9", "{header:?}");
        }
        let reported = "fd00::7 (reported by the balancer)";
        assert_eq!(shown(None, &["fd00::7"]), reported);
        assert_eq!(shown(None, &[]), "an unknown address");
    }
}
