//! TLS 1.3 with raw public keys (RFC 7250) instead of certificates. A node accepts a key that is
//! pinned and whose owner signed the handshake, as SSH does.

use std::sync::Arc;

use raft_store::identity::{NodeKey, fingerprint_of};
use rules::member::Fingerprint;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{ring::default_provider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, ServerConfig,
    SignatureScheme,
};

use super::pins::{PinError, PinSet};

/// The node's own key, as rustls needs it. The "certificate" is the raw public key.
#[derive(Clone, Debug)]
pub struct OwnKey(Arc<CertifiedKey>);

impl OwnKey {
    /// Reads the key from a node's identity.
    pub fn new(key: &NodeKey) -> Result<Self, Error> {
        let private = PrivatePkcs8KeyDer::from(key.pkcs8().to_vec());
        let private = default_provider()
            .key_provider
            .load_private_key(private.into())?;
        Ok(Self(Arc::new(CertifiedKey::new(
            vec![key.spki().into()],
            private,
        ))))
    }
}

/// Verifies a raw key instead of a certificate: it must be pinned, and its signature valid.
#[derive(Debug)]
enum PinVerifier {
    Server { node: u64, pin: Fingerprint },
    Client(PinSet),
    Anyone,
}

impl PinVerifier {
    fn verify_pin(&self, spki: &[u8]) -> Result<(), Error> {
        let got = fingerprint_of(spki);
        match self {
            Self::Server { pin, .. } if *pin == got => Ok(()),
            Self::Server { node, pin } => Err(PinError::WrongServer {
                node: *node,
                want: *pin,
                got,
            }
            .into()),
            Self::Client(pins) => Ok(pins.check(got)?),
            Self::Anyone => Ok(()),
        }
    }
}

/// The methods that both verifier traits have in common.
macro_rules! raw_key_signatures {
    () => {
        fn requires_raw_public_keys(&self) -> bool {
            true
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            spki: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            if signature.scheme != SignatureScheme::ED25519 {
                return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
            }
            let spki = SubjectPublicKeyInfoDer::from(spki.as_ref());
            let algorithms = default_provider().signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &spki, signature, &algorithms)
        }

        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 is off".into()))
        }
    };
}

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        spki: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_pin(spki)
            .map(|()| ServerCertVerified::assertion())
    }

    raw_key_signatures!();
}

impl ClientCertVerifier for PinVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        spki: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_pin(spki)
            .map(|()| ClientCertVerified::assertion())
    }

    raw_key_signatures!();
}

/// The protocol inside TLS (ALPN).
const ALPN_CLUSTER: &[u8] = b"quorate";

/// The protocol between nodes of two clusters. It carries only
/// [`RequestKind::Card`](super::transport::RequestKind::Card), and its predecessor.
pub(super) const ALPN_DISCOVERY: &[u8] = b"quorate-stop";

/// Returns a configuration that accepts every pinned key. The accept loop finds out which node it
/// belongs to.
///
/// **Invariant:** no session is resumed. A resumed handshake calls no verifier, so it would let a
/// removed peer in.
pub fn server_config(own_key: &OwnKey, pins: &PinSet) -> Result<ServerConfig, Error> {
    server(own_key, PinVerifier::Client(pins.clone()), ALPN_CLUSTER)
}

/// Returns a configuration that accepts the nodes of any cluster, for [`ALPN_DISCOVERY`].
pub(super) fn discovery_server_config(own_key: &OwnKey) -> Result<ServerConfig, Error> {
    server(own_key, PinVerifier::Anyone, ALPN_DISCOVERY)
}

fn server(own_key: &OwnKey, keys: PinVerifier, protocol: &[u8]) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(default_provider().into())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(keys))
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(
            Arc::clone(&own_key.0),
        )));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Returns a configuration that accepts only the key `pin` of `node`.
pub fn client_config(own_key: &OwnKey, node: u64, pin: Fingerprint) -> Result<ClientConfig, Error> {
    client(own_key, PinVerifier::Server { node, pin }, ALPN_CLUSTER)
}

/// Returns a configuration that accepts the nodes of any cluster, for [`ALPN_DISCOVERY`].
pub(super) fn discovery_client_config(own_key: &OwnKey) -> Result<ClientConfig, Error> {
    client(own_key, PinVerifier::Anyone, ALPN_DISCOVERY)
}

/// Returns a configuration that accepts any key, to find out which one a node has.
pub(super) fn unpinned_client_config(own_key: &OwnKey) -> Result<ClientConfig, Error> {
    client(own_key, PinVerifier::Anyone, ALPN_CLUSTER)
}

/// The protocol of `quorate join`. Its two ends accept any key, and then prove a code to each other.
pub(super) const ALPN_JOIN: &[u8] = b"quorate-join";

pub(super) fn join_server_config(own_key: &OwnKey) -> Result<ServerConfig, Error> {
    server(own_key, PinVerifier::Anyone, ALPN_JOIN)
}

pub(super) fn join_client_config(own_key: &OwnKey) -> Result<ClientConfig, Error> {
    client(own_key, PinVerifier::Anyone, ALPN_JOIN)
}

/// The protocol of `quorate drill`, with the keys of two members.
pub(super) const ALPN_DRILL: &[u8] = b"quorate-drill";

pub(super) fn drill_server_config(own_key: &OwnKey, pins: &PinSet) -> Result<ServerConfig, Error> {
    server(own_key, PinVerifier::Client(pins.clone()), ALPN_DRILL)
}

pub(super) fn drill_client_config(
    own_key: &OwnKey,
    node: u64,
    pin: Fingerprint,
) -> Result<ClientConfig, Error> {
    client(own_key, PinVerifier::Server { node, pin }, ALPN_DRILL)
}

fn client(own_key: &OwnKey, keys: PinVerifier, protocol: &[u8]) -> Result<ClientConfig, Error> {
    let mut config = ClientConfig::builder_with_provider(default_provider().into())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(keys))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
            Arc::clone(&own_key.0),
        )));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(config)
}
