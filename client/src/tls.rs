//! TLS configuration that trusts only the certificates that the caller provides.

use std::fmt::Display;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// Builds the TLS configuration, which reqwest requires even for plain HTTP. Without `trusted_pem`,
/// no server is trusted.
pub(crate) fn config(trusted_pem: Option<&[u8]>) -> Result<ClientConfig, String> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum algorithms; see deny.toml"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("cannot initialize TLS: {error}"))?;

    let mut roots = RootCertStore::empty();
    let Some(pem) = trusted_pem else {
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    };

    let trusted = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(invalid_certificates)?;
    for certificate in &trusted {
        roots
            .add(certificate.clone())
            .map_err(invalid_certificates)?;
    }
    let web_pki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(invalid_certificates)?;

    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinningVerifier { trusted, web_pki }))
        .with_no_client_auth())
}

fn invalid_certificates(error: impl Display) -> String {
    format!("the trusted certificates are invalid: {error}")
}

/// Accepts a server certificate that is either in the trusted list or issued by one that is.
///
/// The first case is needed for self-signed certificates: `openssl req -x509` marks them as
/// certificate authorities, which the standard verifier rejects as server certificates.
#[derive(Debug)]
struct PinningVerifier {
    trusted: Vec<CertificateDer<'static>>,
    web_pki: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // An exact match pins the server, so its name and expiration date aren't checked. The
        // handshake signature still has to prove that it holds the private key.
        if self.trusted.contains(certificate) {
            return Ok(ServerCertVerified::assertion());
        }

        self.web_pki
            .verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.web_pki
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.web_pki
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.web_pki.supported_verify_schemes()
    }
}
