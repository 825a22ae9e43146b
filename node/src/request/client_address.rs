//! Identifies the client behind a request, for logs and the status page.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use hyper::{HeaderMap, Request};

/// Where a request came from, either directly or through a load balancer.
///
/// **Invariant:** no signing decision depends on this, because any client can forge the
/// `X-Forwarded-For` header.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClientAddress {
    /// The remote address of the TCP connection.
    connection: Option<IpAddr>,
    /// The address in `X-Forwarded-For`.
    reported: Option<IpAddr>,
}

impl ClientAddress {
    /// Reads `X-Forwarded-For` and the socket address that the HTTP server attaches to a request.
    pub fn from_request<B>(request: &Request<B>) -> Self {
        Self {
            connection: request.extensions().get().map(SocketAddr::ip),
            reported: forwarded_for(request.headers()),
        }
    }

    /// Returns the host that opened the connection, ignoring any client that it reports.
    pub(crate) fn host(self) -> Option<IpAddr> {
        self.connection.map(|address| address.to_canonical())
    }

    pub(crate) const fn is_known(self) -> bool {
        self.connection.is_some() || self.reported.is_some()
    }
}

/// Returns the last address in `X-Forwarded-For`, which is the one that the nearest proxy appended.
fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let header = headers.get_all("x-forwarded-for").iter().next_back()?;
    let text = header.to_str().ok()?.rsplit(',').next()?.trim();
    if let Ok(address) = text.parse() {
        return Some(address);
    }

    // Some load balancers include the port.
    let address: SocketAddr = text.parse().ok()?;
    Some(address.ip())
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.reported, self.connection) {
            (Some(client), Some(balancer)) => {
                write!(
                    out,
                    "{client} (reported by the load balancer at {balancer})"
                )
            }
            (Some(client), None) => write!(out, "{client} (reported by the load balancer)"),
            (None, Some(client)) => write!(out, "{client}"),
            (None, None) => out.write_str("an unknown address"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn displayed(connection: Option<&str>, headers: &[&str]) -> String {
        let mut request = Request::builder();
        for header in headers {
            request = request.header("X-Forwarded-For", *header);
        }
        let mut request = request.body(()).unwrap();
        if let Some(address) = connection {
            let address: SocketAddr = address.parse().unwrap();
            request.extensions_mut().insert(address);
        }
        ClientAddress::from_request(&request).to_string()
    }

    #[test]
    fn the_client_is_the_last_address_in_x_forwarded_for() {
        let balancer = Some("10.0.0.9:40000");
        assert_eq!(displayed(balancer, &[]), "10.0.0.9");
        for headers in [
            &["10.0.0.7"][..],
            &["1.2.3.4, 10.0.0.7"],
            &["1.2.3.4", "10.0.0.7"],
            &["10.0.0.7:5000"],
        ] {
            let expected = "10.0.0.7 (reported by the load balancer at 10.0.0.9)";
            assert_eq!(displayed(balancer, headers), expected, "{headers:?}");
        }
        for header in ["", "unknown", "10.0.0.7\t<script>", "10.0.0.7,"] {
            assert_eq!(displayed(balancer, &[header]), "10.0.0.9", "{header:?}");
        }
        let reported = "fd00::7 (reported by the load balancer)";
        assert_eq!(displayed(None, &["fd00::7"]), reported);
        assert_eq!(displayed(None, &[]), "an unknown address");
    }
}
