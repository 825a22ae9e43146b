//! TLS configurations for the peer port.
//!
//! Nodes use TLS 1.3 with raw public keys (RFC 7250) instead of certificates. As in SSH, the other
//! side is authenticated if its key is pinned and has signed the handshake. The port serves several
//! protocols, selected through ALPN, which differ in the keys that they accept.

use std::sync::Arc;
use std::time::Duration;

use raft_store::identity::{NodeKey, fingerprint_of};
use rules::NodeId;
use rules::member::Fingerprint;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    ServerConfig, SignatureScheme,
};

use super::pins::{PinError, PinSet};
use crate::tls_provider::default_provider;

pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Regular traffic between members. Both keys must be pinned.
const ALPN_CLUSTER: &[u8] = b"quorate";

/// Announcements between possibly competing clusters. Any key is accepted.
///
/// That is safe because this protocol carries no Raft or signing requests, and an unknown sender
/// needs a baking key's signature to fence a node or disable a key. The name dates from when it
/// carried only fencing ("stop") orders, and released versions depend on it.
pub(super) const ALPN_DISCOVERY: &[u8] = b"quorate-stop";

/// `quorate join`. Any key is accepted, and both ends then prove that they know the invitation
/// code.
pub(super) const ALPN_JOIN: &[u8] = b"quorate-join";

/// `quorate drill`, which uses its node's key. Both keys must be pinned.
pub(super) const ALPN_DRILL: &[u8] = b"quorate-drill";

/// This node's key in the form that rustls expects, with the raw public key as the "certificate".
#[derive(Clone, Debug)]
pub struct OwnKey(Arc<CertifiedKey>);

impl OwnKey {
    pub fn new(key: &NodeKey) -> Result<Self, Error> {
        let der = PrivatePkcs8KeyDer::from(key.pkcs8().to_vec());
        let signing_key = default_provider()
            .key_provider
            .load_private_key(der.into())?;

        let certified = CertifiedKey::new(vec![key.spki().into()], signing_key);
        Ok(Self(Arc::new(certified)))
    }
}

/// Returns a configuration for cluster traffic that accepts any client in `pins`.
pub fn server_config(own_key: &OwnKey, pins: &PinSet) -> Result<ServerConfig, Error> {
    build_server(own_key, PinVerifier::Client(pins.clone()), ALPN_CLUSTER)
}

/// Returns a configuration for cluster traffic that accepts only a server with the key `pin`.
pub fn client_config(
    own_key: &OwnKey,
    node: NodeId,
    pin: Fingerprint,
) -> Result<ClientConfig, Error> {
    build_client(own_key, PinVerifier::Server { node, pin }, ALPN_CLUSTER)
}

/// Returns a configuration that accepts any server. Use it only to learn the server's key.
pub(super) fn unpinned_client_config(own_key: &OwnKey) -> Result<ClientConfig, Error> {
    build_client(own_key, PinVerifier::Anyone, ALPN_CLUSTER)
}

pub(super) fn discovery_server_config(own_key: &OwnKey) -> Result<ServerConfig, Error> {
    build_server(own_key, PinVerifier::Anyone, ALPN_DISCOVERY)
}

pub(super) fn discovery_client_config(own_key: &OwnKey) -> Result<ClientConfig, Error> {
    build_client(own_key, PinVerifier::Anyone, ALPN_DISCOVERY)
}

pub(super) fn join_server_config(own_key: &OwnKey) -> Result<ServerConfig, Error> {
    build_server(own_key, PinVerifier::Anyone, ALPN_JOIN)
}

pub(super) fn join_client_config(own_key: &OwnKey) -> Result<ClientConfig, Error> {
    build_client(own_key, PinVerifier::Anyone, ALPN_JOIN)
}

pub(super) fn drill_server_config(own_key: &OwnKey, pins: &PinSet) -> Result<ServerConfig, Error> {
    build_server(own_key, PinVerifier::Client(pins.clone()), ALPN_DRILL)
}

pub(super) fn drill_client_config(
    own_key: &OwnKey,
    node: NodeId,
    pin: Fingerprint,
) -> Result<ClientConfig, Error> {
    build_client(own_key, PinVerifier::Server { node, pin }, ALPN_DRILL)
}

/// Returns the fingerprint of the key that the other end presented in a completed handshake.
pub(super) fn peer_fingerprint(tls: &CommonState) -> Option<Fingerprint> {
    let spki = tls.peer_certificates()?.first()?;
    Some(fingerprint_of(spki))
}

fn build_server(
    own_key: &OwnKey,
    verifier: PinVerifier,
    protocol: &[u8],
) -> Result<ServerConfig, Error> {
    let resolver = AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&own_key.0));
    let mut config = ServerConfig::builder_with_provider(default_provider().into())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![protocol.to_vec()];

    // **Invariant:** sessions are never resumed. A resumed handshake skips the verifier, so it
    // would admit a peer that has been removed.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn build_client(
    own_key: &OwnKey,
    verifier: PinVerifier,
    protocol: &[u8],
) -> Result<ClientConfig, Error> {
    let resolver = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&own_key.0));
    let mut config = ClientConfig::builder_with_provider(default_provider().into())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(resolver));

    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(config)
}

/// Decides which raw public keys to accept. Every variant also verifies the handshake signature.
#[derive(Debug)]
enum PinVerifier {
    /// Accepts one particular server. The node ID is only used in the error message.
    Server { node: NodeId, pin: Fingerprint },
    /// Accepts any client that is currently pinned.
    Client(PinSet),
    /// Accepts any key.
    Anyone,
}

impl PinVerifier {
    fn verify_pin(&self, spki: &[u8]) -> Result<(), PinError> {
        let actual = fingerprint_of(spki);
        match self {
            Self::Server { pin, .. } if *pin == actual => Ok(()),
            Self::Server { node, pin } => Err(PinError::WrongServer {
                node: *node,
                expected: *pin,
                actual,
            }),
            Self::Client(pins) => pins.check(actual),
            Self::Anyone => Ok(()),
        }
    }
}

/// Implements the methods that the client and server verifier traits have in common.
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
            Err(Error::General("TLS 1.2 is disabled".into()))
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
        self.verify_pin(spki)?;
        Ok(ServerCertVerified::assertion())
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
        self.verify_pin(spki)?;
        Ok(ClientCertVerified::assertion())
    }

    raw_key_signatures!();
}
