//! What all HTTP clients of a node have in common.

use std::error::Error;
use std::time::Duration;

use reqwest::redirect::Policy;
use rustls::{ClientConfig, RootCertStore};

/// Returns a builder for a client of plain HTTP that uses no proxy.
pub fn builder() -> reqwest::ClientBuilder {
    let builder = https_builder();
    // Otherwise no client could be built on a machine without certificate authorities.
    let no_roots = ClientConfig::builder().with_root_certificates(RootCertStore::empty());
    builder.tls_backend_preconfigured(no_roots.with_no_client_auth())
}

/// Returns a builder for a client that trusts the certificate authorities of the system.
pub fn https_builder() -> reqwest::ClientBuilder {
    // Reqwest needs a TLS provider even for plain HTTP. This fails if there is one already.
    drop(rustls::crypto::ring::default_provider().install_default());
    reqwest::Client::builder().no_proxy()
}

/// Returns a client for this URL that follows no redirect.
pub(crate) fn for_url(url: &str, timeout: Duration) -> reqwest::Result<reqwest::Client> {
    let builder = match url.starts_with("https:") {
        true => https_builder(),
        false => builder(),
    };
    builder.timeout(timeout).redirect(Policy::none()).build()
}

/// Returns the text of an error with its causes. The text of reqwest leaves out the TLS error.
#[must_use]
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let part = error.to_string();
        if !text.ends_with(&part) {
            text = format!("{text}: {part}");
        }
        cause = error.source();
    }
    text
}
