//! Shared setup and error reporting for outgoing HTTP requests.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use reqwest::redirect::Policy;

use crate::tls_provider::default_provider;

/// Returns a builder for a plain HTTP client that ignores proxy settings.
pub fn builder() -> reqwest::ClientBuilder {
    // By default, reqwest fails to build any client on a host without CA certificates.
    https_builder().tls_certs_only([])
}

/// Like [`builder`], but the client trusts the system's certificate authorities.
pub fn https_builder() -> reqwest::ClientBuilder {
    // reqwest needs a TLS provider even for plain HTTP. An error means that one is already
    // installed.
    drop(default_provider().install_default());
    // Web firewalls can refuse a request without a user agent. A third party doesn't need to know
    // our version.
    reqwest::Client::builder().no_proxy().user_agent("quorate")
}

/// Returns a client that suits the scheme of `url` and doesn't follow redirects.
pub(crate) fn for_url(url: &str, timeout: Duration) -> reqwest::Result<reqwest::Client> {
    let builder = if url.starts_with("https:") {
        https_builder()
    } else {
        builder()
    };
    builder.timeout(timeout).redirect(Policy::none()).build()
}

/// Describes an error for an operator.
///
/// A failed HTTP request gets a short diagnosis such as "connection refused", because most of its
/// error chain only names the layers of the HTTP stack. Other errors are listed with their causes.
#[must_use]
pub fn describe(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<reqwest::Error>() {
        Some(error) => diagnose(error),
        None => with_causes(error),
    }
}

fn diagnose(error: &reqwest::Error) -> String {
    if error.is_dns() {
        return "cannot resolve the host name".to_owned();
    }
    if error.is_timeout() {
        let stage = if error.is_connect() {
            "connection"
        } else {
            "request"
        };
        return format!("{stage} timed out");
    }

    let root = root_cause(error);
    match root.downcast_ref::<io::Error>().map(io::Error::kind) {
        // Unlike the error itself, its kind is displayed without "(os error N)".
        Some(
            kind @ (ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable),
        ) => kind.to_string(),
        _ => root.to_string(),
    }
}

/// Returns the last error in the chain of causes.
#[must_use]
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let part = error.to_string();
        // Some errors already include their cause in their own message.
        if !text.ends_with(&part) {
            text = format!("{text}: {part}");
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use reqwest::dns::{Name, Resolve, Resolving};
    use tokio::io::{AsyncBufReadExt as _, BufReader};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    async fn describe_failure(address: SocketAddr, timeout: Duration) -> String {
        let url = format!("http://{address}");
        let client = for_url(&url, timeout).unwrap();
        describe(&client.get(url).send().await.unwrap_err())
    }

    #[tokio::test]
    async fn a_closed_port_is_reported_as_connection_refused() {
        // Binding without listening keeps other tests from taking the port.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = socket.local_addr().unwrap();

        let diagnosis = describe_failure(address, Duration::from_secs(20)).await;
        assert_eq!(diagnosis, "connection refused");
    }

    #[tokio::test]
    async fn an_unresponsive_server_is_reported_as_a_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        let diagnosis = describe_failure(address, Duration::from_millis(100)).await;
        assert_eq!(diagnosis, "request timed out");
    }

    #[tokio::test]
    async fn a_request_names_quorate_without_its_version() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(builder().build().unwrap().get(url).send());

        let (stream, _) = listener.accept().await.unwrap();
        let mut lines = BufReader::new(stream).lines();
        let mut headers = Vec::new();
        while let Some(line) = lines.next_line().await.unwrap()
            && !line.is_empty()
        {
            headers.push(line);
        }
        assert!(
            headers.iter().any(|line| line == "user-agent: quorate"),
            "{headers:?}"
        );
    }

    #[tokio::test]
    async fn a_failed_lookup_is_reported_as_an_unresolved_name() {
        struct FailingResolver;

        impl Resolve for FailingResolver {
            fn resolve(&self, _name: Name) -> Resolving {
                Box::pin(async { Err("no such name".into()) })
            }
        }

        let client = builder().dns_resolver(FailingResolver).build().unwrap();
        let error = client.get("http://node.invalid").send().await.unwrap_err();
        assert_eq!(describe(&error), "cannot resolve the host name");
    }

    #[test]
    fn other_errors_keep_their_causes() {
        #[derive(Debug, thiserror::Error)]
        #[error("handshake failed")]
        struct HandshakeError(#[source] io::Error);

        let error = HandshakeError(io::Error::other("unknown key"));
        assert_eq!(describe(&error), "handshake failed: unknown key");
    }
}
