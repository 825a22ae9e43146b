//! HTTPS for the signer API, with a certificate and a key from PEM files.
//!
//! A renewed certificate is used without a restart. While the new files are wrong, the old certificate
//! stays in use.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use prometheus_client::metrics::gauge::Gauge;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore, ServerConfig};
use status::Fault;
use tezos::printed::shell;
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;
use tokio::time::interval;
use tokio_rustls::TlsAcceptor;
use zeroize::Zeroizing;

use crate::config::TlsFiles;
use crate::exit::{Exit, ExitError};
use crate::input::{self, WRITTEN_BYTES_MAX};
use crate::metrics::Faults;

/// How often the files are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// How long before the end of a certificate its operator is warned.
const EXPIRY_WARNING_S: u64 = 14 * 24 * 60 * 60;

/// The certificate that new connections get.
#[derive(Debug)]
pub struct Certificate {
    files: TlsFiles,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Certificate {
    /// Reads the files.
    ///
    /// # Errors
    /// Returns an error if the files cannot be used. Its text never contains the key.
    pub fn open(files: &TlsFiles) -> Result<Self, ExitError> {
        Ok(Self {
            files: files.clone(),
            current: RwLock::new(Arc::new(read(files)?)),
        })
    }

    /// Creates a TLS acceptor that always uses the current certificate. There are no client
    /// certificates, because requests are authenticated themselves.
    pub fn acceptor(self: &Arc<Self>) -> Result<TlsAcceptor, ExitError> {
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions();
        let config = config.map_err(|error| ExitError::failed(format!("no TLS: {error}")))?;
        let certificate = Arc::clone(self);
        let mut config = config.with_no_client_auth().with_cert_resolver(certificate);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Uses renewed files, after SIGHUP or when they have changed, and warns before the certificate
    /// ends. Runs until it is aborted.
    pub async fn watch(self: Arc<Self>, mut hangup: Signal, faults: Faults, seconds_left: Gauge) {
        let mut ticks = interval(RELOAD_INTERVAL);
        loop {
            let (left, ending) = self.ending();
            seconds_left.set(left);
            report(&faults, "certificate", ending);
            let requested = tokio::select! {
                _ = ticks.tick() => false,
                Some(()) = hangup.recv() => true,
            };
            let certificate = Arc::clone(&self);
            // A read can hang, for example on a network share.
            let Ok(renewed) = spawn_blocking(move || certificate.renew()).await else {
                continue;
            };
            match &renewed {
                Ok(true) => tracing::info!("using the new HTTPS certificate"),
                Ok(false) if requested => tracing::info!("the HTTPS certificate is still the same"),
                Ok(false) | Err(_) => {}
            }
            let rejected = renewed.err().map(|error| Fault::Setting {
                name: "signer.tls".to_owned(),
                error: format!(
                    "the old HTTPS certificate stays in use, because the new one is wrong: {error}"
                ),
            });
            report(&faults, "signer.tls", rejected);
        }
    }

    /// Reads the files again, and returns whether they have a new certificate.
    fn renew(&self) -> Result<bool, ExitError> {
        let new = read(&self.files)?;
        if new.cert == self.current.read().cert {
            return Ok(false);
        }
        if let Err(error) = check_validity_period(&new, UnixTime::now()) {
            return Err(key_pair_error(&self.files, &error));
        }
        *self.current.write() = Arc::new(new);
        Ok(true)
    }

    /// Returns the seconds until the certificate ends, and a warning if that is soon.
    pub fn ending(&self) -> (i64, Option<Fault>) {
        let (now, end) = (UnixTime::now().as_secs(), end(&self.current.read()));
        let left = end.saturating_sub(now);
        // In whole hours, because each new text is logged.
        let fault = Fault::Certificate {
            path: self.files.certificate.display().to_string(),
            hours: left.div_ceil(3600),
        };
        (
            end.checked_signed_diff(now).unwrap_or(i64::MAX),
            (left < EXPIRY_WARNING_S).then_some(fault),
        )
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

/// Sets or removes a fault, and logs it when it is new.
fn report(faults: &Faults, part: &'static str, fault: Option<Fault>) {
    let before = faults.set(part, fault.clone());
    if let Some(fault) = fault.filter(|fault| before.as_ref() != Some(fault)) {
        tracing::warn!("{fault}");
    }
}

fn read(files: &TlsFiles) -> Result<CertifiedKey, ExitError> {
    let TlsFiles { certificate, key } = files;
    let text = pem(certificate)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|error| pem_error(certificate, &error))?;
    if chain.is_empty() {
        let message = "contains no certificate; write the chain in PEM format, starting with the node's own \
                    certificate";
        return Err(config_error(format!("{} {message}", certificate.display())));
    }
    let text = pem(key)?;
    if text.contains("ENCRYPTED") {
        let key = shell(key);
        return Err(config_error(format!(
            "the key {key} is encrypted, and a node cannot ask for its password; write a copy without a \
             password with `openssl pkey -in {key} -out FILE`, and use that"
        )));
    }
    let private_key = match PrivateKeyDer::pem_slice_iter(text.as_bytes()).next() {
        Some(private_key) => private_key.map_err(|error| pem_error(key, &error))?,
        None => {
            let key = key.display();
            let message = "contains no private key; write the key of the certificate in PEM format";
            return Err(config_error(format!("{key} {message}")));
        }
    };
    let read = CertifiedKey::from_der(chain, private_key, &default_provider());
    read.map_err(|error| key_pair_error(files, &error))
}

/// Checks that a certificate has started and has not ended. Who signed it does not matter here.
fn check_validity_period(certificate: &CertifiedKey, time: UnixTime) -> Result<(), Error> {
    use CertificateError::{ExpiredContext, NotValidYetContext};
    let own = ParsedCertificate::try_from(certificate.end_entity_cert()?)?;
    let algorithms = default_provider().signature_verification_algorithms.all;
    let nobody = RootCertStore::empty();
    match verify_server_cert_signed_by_trust_anchor(&own, &nobody, &[], time, algorithms) {
        Err(Error::InvalidCertificate(
            error @ (ExpiredContext { .. } | NotValidYetContext { .. }),
        )) => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns the end of a certificate, in seconds since 1970.
fn end(certificate: &CertifiedKey) -> u64 {
    // rustls only says when a certificate has ended, and at this time each has.
    let time = UnixTime::since_unix_epoch(Duration::MAX);
    match check_validity_period(certificate, time) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            not_after.as_secs()
        }
        // Its dates are invalid, so no client accepts it.
        Ok(()) | Err(_) => 0,
    }
}

fn config_error(message: String) -> ExitError {
    ExitError::new(Exit::Config, message)
}

/// Reads a PEM file. If its line breaks were lost in an environment variable or in YAML, it gets new ones.
fn pem(file: &Path) -> Result<Zeroizing<String>, ExitError> {
    let text = input::file(file, WRITTEN_BYTES_MAX).map_err(|error| {
        let advice = "give the node's user access to it, or correct [signer.tls]";
        config_error(format!("{error}; {advice}"))
    })?;
    let mut lines = Zeroizing::new(String::with_capacity(text.len().saturating_mul(2)));
    for part in text.split("-----") {
        let is_label = ["BEGIN ", "END "]
            .iter()
            .any(|start| part.starts_with(start));
        match is_label {
            true => lines.extend(["\n-----", part, "-----\n"]),
            false => lines.extend(
                part.split("\\n")
                    .flat_map(|line| [line.trim_end_matches("\\r"), "\n"]),
            ),
        }
    }
    Ok(lines)
}

/// Returns the error for a wrong PEM file. That of the parser can contain the key.
fn pem_error(file: &Path, error: &pem::Error) -> ExitError {
    let message = match error {
        pem::Error::MissingSectionEnd { .. } => "its last line `-----END ...` is missing",
        pem::Error::IllegalSectionStart { .. } => "a line `-----BEGIN ...` is wrong",
        pem::Error::Base64Decode(_) => "a part of it is missing or was changed",
        pem::Error::Io(_) | pem::Error::NoItemsFound | pem::Error::SectionTooLarge | _ => {
            "it is not in PEM format"
        }
    };
    let file = file.display();
    config_error(format!("{file} is damaged: {message}; write it again"))
}

fn key_pair_error(files: &TlsFiles, error: &dyn Display) -> ExitError {
    let (certificate, key) = (files.certificate.display(), files.key.display());
    config_error(format!(
        "the certificate {certificate} and the key {key} cannot be used: {error}; write both again"
    ))
}
