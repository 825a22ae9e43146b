//! Sends one-off HTTP requests to nodes and load balancers.

use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use node::http_client::{self, root_cause};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Url};

use super::dns::look_up_host;

/// In a request, this header asks our HAProxy for a specific node. In a response, it names the node
/// that served the request.
pub(crate) const NODE_HEADER: &str = "x-quorate-node";

/// Large enough for the node list of a cluster with 1,000 keys.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An HTTP response, with any status.
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) body: String,
    /// The node that responded, if the load balancer named it.
    pub(crate) node: Option<String>,
}

/// Sends a GET request. Our load balancer routes it to `node`, provided that node is ready.
///
/// The error is a short diagnosis, such as "connection refused".
pub(crate) async fn get(url: &str, node: Option<&str>) -> Result<HttpResponse, String> {
    send(Method::GET, url, node).await
}

/// Like [`get`], for any request without a body.
pub(crate) async fn send(
    method: Method,
    url: &str,
    node: Option<&str>,
) -> Result<HttpResponse, String> {
    let mut request = client_for(url).await?.request(method, url);
    if let Some(node) = node {
        request = request.header(NODE_HEADER, node);
    }
    let response = request.send().await.map_err(diagnose)?;

    let status = response.status().as_u16();
    let node = response
        .headers()
        .get(NODE_HEADER)
        .and_then(|name| name.to_str().ok())
        .map(str::to_owned);
    let body = Limited::new(reqwest::Body::from(response), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| format!("cannot read the response: {}", root_cause(&*error)))?;

    Ok(HttpResponse {
        status,
        node,
        body: String::from_utf8_lossy(&body.to_bytes()).into_owned(),
    })
}

async fn client_for(url: &str) -> Result<Client, String> {
    let mut builder = if url.starts_with("https:") {
        http_client::https_builder()
    } else {
        http_client::builder()
    };

    // Resolve the name first, because reqwest would count the lookup toward the connect timeout. It
    // replaces port 0 with the URL's port.
    if let Some(name) = Url::parse(url).ok().as_ref().and_then(Url::domain) {
        let addresses = look_up_host(name).await?;
        builder = builder.resolve_to_addrs(name, &addresses);
    }

    builder
        .connect_timeout(Duration::from_secs(3))
        .timeout(Duration::from_secs(10))
        .redirect(Policy::none())
        .build()
        .map_err(diagnose)
}

fn diagnose(error: reqwest::Error) -> String {
    // The URL can contain a password.
    http_client::describe(&error.without_url())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_closed_port_is_diagnosed_without_the_error_chain() {
        // Binding without listening keeps other tests off the port.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}/", socket.local_addr().unwrap());

        assert_eq!(get(&url, None).await.err().unwrap(), "connection refused");
    }
}
