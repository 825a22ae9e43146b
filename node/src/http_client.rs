//! Shared setup and error reporting for outgoing HTTP requests.

use std::error::Error;
use std::time::Duration;

use reqwest::redirect::Policy;
use rustls::{ClientConfig, RootCertStore};

/// Returns a builder for a plain HTTP client that ignores proxy settings.
pub fn builder() -> reqwest::ClientBuilder {
    let builder = https_builder();
    // By default, reqwest fails to build any client on a host without CA certificates.
    let no_roots = ClientConfig::builder().with_root_certificates(RootCertStore::empty());
    builder.tls_backend_preconfigured(no_roots.with_no_client_auth())
}

/// Like [`builder`], but the client trusts the system's certificate authorities.
pub fn https_builder() -> reqwest::ClientBuilder {
    // reqwest needs a TLS provider even for plain HTTP. An error means that one is already
    // installed.
    drop(rustls::crypto::ring::default_provider().install_default());
    reqwest::Client::builder().no_proxy()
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

/// Formats an error with its causes, because reqwest's own message omits details such as TLS
/// errors.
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
