//! Sends single HTTP requests to nodes and load balancers.

use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use node::http_client::{self, describe};
use node::peers::resolver::Resolver;
use reqwest::Url;
use reqwest::redirect::Policy;

/// With this header, HAProxy takes a request to one node, and names the node that has answered.
pub(crate) const NODE_HEADER: &str = "x-quorate-node";
/// The roster of 1,000 keys is shorter.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The answer to a request.
pub(crate) struct Got {
    pub(crate) status: u16,
    pub(crate) body: String,
    /// The node that has given it, if that is known.
    pub(crate) node: Option<String>,
}

/// Sends a request. A load balancer of ours takes it to this `node`, if that is ready.
pub(crate) async fn get(url: &str, node: Option<&str>) -> Result<Got, String> {
    let mut http = if url.starts_with("https:") {
        http_client::https_builder()
    } else {
        http_client::builder()
    };

    // Reqwest would count the DNS lookup toward the connect timeout. It replaces port 0 with the URL's port.
    if let Some(name) = Url::parse(url).ok().as_ref().and_then(Url::domain) {
        let resolver = Resolver::shared(&format!("{name}:0")).map_err(|error| error.to_string())?;
        let addresses = resolver
            .resolve()
            .await
            .map_err(|error| error.to_string())?;
        http = http.resolve_to_addrs(name, &addresses);
    }

    let asked = async {
        let http = http
            .connect_timeout(Duration::from_secs(3))
            .timeout(Duration::from_secs(10))
            .redirect(Policy::none());
        node.into_iter()
            .fold(http.build()?.get(url), |request, name| {
                request.header(NODE_HEADER, name)
            })
            .send()
            .await
    };
    let answer = asked
        .await
        .map_err(|error| describe(&error.without_url()))?;
    let node = answer
        .headers()
        .get(NODE_HEADER)
        .and_then(|name| name.to_str().ok())
        .map(str::to_owned);
    let status = answer.status().as_u16();
    let body = Limited::new(reqwest::Body::from(answer), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .map_err(|it| it.to_string())?;
    Ok(Got {
        status,
        node,
        body: String::from_utf8_lossy(&body.to_bytes()).into_owned(),
    })
}
