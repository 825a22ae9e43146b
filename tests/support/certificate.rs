//! Issues certificates for the signer API.

use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// A self-signed certificate for localhost and its private key, both in PEM format.
pub(crate) struct TestCertificate {
    pub(crate) pem: String,
    pub(crate) key: String,
}

pub(crate) fn issue_certificate(valid_for: Duration) -> TestCertificate {
    #[expect(clippy::disallowed_methods, reason = "certificates have dates")]
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = date_time_ymd(1970, 1, 1) + now.unwrap() + valid_for;

    // `openssl req -x509` marks its certificates as CAs, so operators will have such certificates.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    TestCertificate {
        pem: certificate.pem(),
        key: key.serialize_pem(),
    }
}
