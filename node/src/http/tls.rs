//! HTTPS for the signer API, with a certificate and a key from PEM files.
//!
//! A renewed certificate takes effect without a restart. If the new files are invalid, the old
//! certificate stays in use.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use prometheus_client::metrics::gauge::Gauge;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore, ServerConfig};
use status::Fault;
use tezos::sanitize::shell_quote;
use tokio::signal::unix::Signal;
use tokio::time::interval;
use tokio_rustls::TlsAcceptor;
use zeroize::Zeroizing;

use crate::config::TlsFiles;
use crate::exit::{Exit, ExitError};
use crate::input::{self, CONFIG_BYTES_MAX};
use crate::metrics::Faults;
use crate::tasks::unblock;
use crate::tls_provider::default_provider;

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// How long before a certificate expires to start warning the operator, at most.
const EXPIRY_WARNING_S: u64 = 14 * 24 * 60 * 60;

/// The server certificate, which can be replaced while the node runs.
#[derive(Debug)]
pub struct Certificate {
    files: TlsFiles,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Certificate {
    /// Loads the certificate and its private key. Errors never contain the key.
    pub fn open(files: &TlsFiles) -> Result<Self, ExitError> {
        Ok(Self {
            files: files.clone(),
            current: RwLock::new(Arc::new(read(files)?)),
        })
    }

    /// Creates an acceptor that always presents the current certificate. It doesn't ask for client
    /// certificates, because the signer API authenticates individual requests.
    pub fn acceptor(self: &Arc<Self>) -> Result<TlsAcceptor, ExitError> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| ExitError::failed(format!("cannot set up TLS: {error}")))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::<Self>::clone(self));
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Reloads the files periodically and on SIGHUP, and warns when the certificate is about to
    /// expire. Runs until aborted.
    pub async fn watch(self: Arc<Self>, mut hangup: Signal, faults: Faults, seconds_left: Gauge) {
        let mut ticks = interval(RELOAD_INTERVAL);
        loop {
            let (remaining_s, warning) = self.check_expiry();
            seconds_left.set(remaining_s);
            report(&faults, "certificate", warning);

            let requested = tokio::select! {
                _ = ticks.tick() => false,
                Some(()) = hangup.recv() => true,
            };
            let certificate = Arc::clone(&self);
            // A read can hang, for example on a network share.
            let renewed = unblock(move || certificate.renew()).await;

            match &renewed {
                Ok(Renewal::Replaced) => tracing::info!("using the new HTTPS certificate"),
                Ok(Renewal::Unchanged) if requested => {
                    tracing::info!("the HTTPS certificate is unchanged")
                }
                Ok(Renewal::Unchanged) | Err(_) => {}
            }
            let rejected = renewed.err().map(|error| Fault::Setting {
                name: "signer.tls".to_owned(),
                error: format!(
                    "the old HTTPS certificate stays in use because the new one is invalid: \
                     {error}"
                ),
            });
            report(&faults, "signer.tls", rejected);
        }
    }

    /// Reloads the files, and returns whether the certificate has changed.
    ///
    /// Unlike `open`, this rejects a certificate outside its validity period, because there is an
    /// old one to fall back on. One that isn't valid yet is picked up by a later reload.
    fn renew(&self) -> Result<Renewal, ExitError> {
        let new = read(&self.files)?;
        if new.cert == self.current.read().cert {
            return Ok(Renewal::Unchanged);
        }

        if let Err(error) = check_validity_period(&new, UnixTime::now()) {
            return Err(key_pair_error(&self.files, &error));
        }
        *self.current.write() = Arc::new(new);
        Ok(Renewal::Replaced)
    }

    /// Returns the seconds until the certificate expires (negative if it already has), and a
    /// warning if expiry is near.
    pub fn check_expiry(&self) -> (i64, Option<Fault>) {
        let now = UnixTime::now().as_secs();
        let certificate = self.current.read();
        let expiry = expires_at(&certificate);
        let seconds_left = expiry.checked_signed_diff(now).unwrap_or(i64::MAX);
        let valid_for_s = expiry.saturating_sub(now);

        // Short-lived certificates are usually renewed with a third of their lifetime left.
        let lifetime_s = expiry.saturating_sub(valid_from(&certificate));
        if valid_for_s > EXPIRY_WARNING_S.min(lifetime_s / 4) {
            return (seconds_left, None);
        }

        // Round to hours, because the warning is logged whenever it changes.
        let fault = Fault::Certificate {
            path: self.files.certificate.display().to_string(),
            hours: valid_for_s.div_ceil(3600),
        };
        (seconds_left, Some(fault))
    }
}

enum Renewal {
    Replaced,
    Unchanged,
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

/// Sets or removes a fault, and logs it when it is new.
fn report(faults: &Faults, component: &'static str, fault: Option<Fault>) {
    let previous = faults.set(component, fault.clone());
    if fault != previous
        && let Some(fault) = fault
    {
        tracing::warn!("{fault}");
    }
}

fn read(files: &TlsFiles) -> Result<CertifiedKey, ExitError> {
    let chain = read_chain(&files.certificate)?;
    let private_key = read_private_key(&files.key)?;
    CertifiedKey::from_der(chain, private_key, &default_provider())
        .map_err(|error| key_pair_error(files, &error))
}

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, ExitError> {
    let text = read_pem(path)?;
    let chain = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| pem_error(path, &error))?;

    if chain.is_empty() {
        return Err(config_error(format!(
            "{} contains no certificate; provide the chain in PEM format, starting with the node's \
             own certificate",
            path.display()
        )));
    }
    Ok(chain)
}

fn read_private_key(key: &Path) -> Result<PrivateKeyDer<'static>, ExitError> {
    let text = read_pem(key)?;
    if text.contains("ENCRYPTED") {
        let key = shell_quote(key);
        return Err(config_error(format!(
            "the key {key} is encrypted, and the node cannot prompt for its password; create an \
             unencrypted copy with `openssl pkey -in {key} -out FILE`, and use that"
        )));
    }

    match PrivateKeyDer::pem_slice_iter(text.as_bytes()).next() {
        Some(parsed) => parsed.map_err(|error| pem_error(key, &error)),
        None => Err(config_error(format!(
            "{} contains no private key; provide the certificate's key in PEM format",
            key.display()
        ))),
    }
}

/// Checks that `time` is within the certificate's validity period, regardless of its issuer.
fn check_validity_period(certificate: &CertifiedKey, time: UnixTime) -> Result<(), Error> {
    use CertificateError::{ExpiredContext, NotValidYetContext};

    let leaf = ParsedCertificate::try_from(certificate.end_entity_cert()?)?;
    let algorithms = default_provider().signature_verification_algorithms.all;
    let no_roots = RootCertStore::empty();

    // Verification always fails without roots, but rustls checks the dates before the issuer.
    match verify_server_cert_signed_by_trust_anchor(&leaf, &no_roots, &[], time, algorithms) {
        Err(Error::InvalidCertificate(
            error @ (ExpiredContext { .. } | NotValidYetContext { .. }),
        )) => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns the Unix time at which a certificate expires.
fn expires_at(certificate: &CertifiedKey) -> u64 {
    // rustls reveals the date only in an expiry error, so verify at a time in the far future.
    let time = UnixTime::since_unix_epoch(Duration::MAX);
    match check_validity_period(certificate, time) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            not_after.as_secs()
        }
        // Its dates are invalid, so no client accepts it.
        Ok(()) | Err(_) => 0,
    }
}

/// Returns the Unix time at which a certificate became valid.
fn valid_from(certificate: &CertifiedKey) -> u64 {
    match check_validity_period(certificate, UnixTime::since_unix_epoch(Duration::ZERO)) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
            not_before, ..
        })) => not_before.as_secs(),
        Ok(()) | Err(_) => 0,
    }
}

fn config_error(message: String) -> ExitError {
    ExitError::new(Exit::Config, message)
}

/// Reads a PEM file, restoring line breaks that were lost or escaped on their way through an
/// environment variable or YAML.
fn read_pem(file: &Path) -> Result<Zeroizing<String>, ExitError> {
    let text = input::read_text_file(file, CONFIG_BYTES_MAX).map_err(|error| {
        let advice = "give the node's user access to it, or correct [signer.tls]";
        config_error(format!("{error}; {advice}"))
    })?;

    // Allocate up front, because growing the buffer would leave copies of the key in memory.
    let mut lines = Zeroizing::new(String::with_capacity(text.len().saturating_mul(2)));
    for part in text.split("-----") {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            lines.extend(["\n-----", part, "-----\n"]);
        } else {
            for line in part.split("\\n") {
                lines.extend([line.trim_end_matches("\\r"), "\n"]);
            }
        }
    }
    Ok(lines)
}

/// Describes a PEM error in our own words, because the parser's message can quote the key.
fn pem_error(file: &Path, error: &pem::Error) -> ExitError {
    let message = match error {
        pem::Error::MissingSectionEnd { .. } => "the closing `-----END ...` line is missing",
        pem::Error::IllegalSectionStart { .. } => "a `-----BEGIN ...` line is malformed",
        pem::Error::Base64Decode(_) => "its Base64 content is truncated or invalid",
        pem::Error::Io(_) | pem::Error::NoItemsFound | pem::Error::SectionTooLarge | _ => {
            "it is not in PEM format"
        }
    };
    let file = file.display();
    config_error(format!(
        "{file} is damaged: {message}; replace it with an intact copy"
    ))
}

fn key_pair_error(files: &TlsFiles, error: &dyn Display) -> ExitError {
    let certificate = files.certificate.display();
    let key = files.key.display();
    config_error(format!(
        "the certificate {certificate} and the key {key} cannot be used: {error}; install a valid \
         certificate and its matching key"
    ))
}

#[cfg(test)]
mod tests {
    use raft_store::disk::write_atomically;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_short_lived_certificate_warns_only_once_its_renewal_is_overdue() {
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles {
            certificate: dir.path().join("certificate"),
            key: dir.path().join("key"),
        };
        let key = KeyPair::generate().unwrap();
        write_atomically(&files.key, &[key.serialize_pem().as_bytes()]).unwrap();
        let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs());

        for (age_hours, hours_left, should_warn) in [
            (75 * 24, 15 * 24, false),
            (77 * 24, 13 * 24, true),
            (4 * 24, 2 * 24, false),
            (5 * 24, 24, true),
            (16, 8, false),
            (24, 0, true),
        ] {
            let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
            params.not_before = now - Duration::from_hours(age_hours);
            params.not_after = now + Duration::from_hours(hours_left);
            let pem = params.self_signed(&key).unwrap().pem();
            write_atomically(&files.certificate, &[pem.as_bytes()]).unwrap();

            let (_, fault) = Certificate::open(&files).unwrap().check_expiry();
            assert_eq!(fault.is_some(), should_warn, "{hours_left} hours left");
        }
    }
}
