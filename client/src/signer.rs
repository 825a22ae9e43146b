//! The requests of the signer API.

use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use serde::Deserialize;
use tezos::authentication::{authentication_message, possession_authentication_message};
use tezos::possession::ProofOfPossession;
use tezos::{PublicKey, PublicKeyHash, SecretKey, Signature};

use crate::{ClientError, Endpoint, tls};

/// The version of signatures. Octez's own clients send 3 since protocol 025. For tz4 keys it stands
/// for the proof-of-possession scheme, which is the only one that Quorate supports.
const SIGNATURE_VERSION: &str = "3";

/// The options of a client. Set some, and take the others from `Options::default()`.
#[derive(Debug)]
pub struct Options {
    /// The key that signs each request. Default: none.
    pub authentication: Option<SecretKey>,
    /// How long to wait for a connection to a node. Default: 500 ms.
    pub connect_timeout: Duration,
    /// How long to wait for the response of a node. Default: 2.5 s. A node replies with 502 after 2
    /// s.
    pub response_timeout: Duration,
    /// Certificates in PEM format: those of `https://` nodes, or of the authorities that signed them. A
    /// node's own certificate may have expired, and needs no name. Default: none. Those of the system are
    /// not used.
    pub trusted_certificates: Option<Vec<u8>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            authentication: None,
            connect_timeout: Duration::from_millis(500),
            response_timeout: Duration::from_millis(2_500),
            trusted_certificates: None,
        }
    }
}

/// Who may send requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Authorized {
    /// Anyone: requests need no signature.
    Anyone,
    /// Requests must be signed with one of these keys.
    Only(Vec<PublicKeyHash>),
}

/// A client of a signer or of the nodes of a cluster.
#[derive(Debug)]
pub struct Client {
    pub(crate) http: reqwest::Client,
    /// At least one.
    pub(crate) nodes: Vec<Endpoint>,
    /// The node that replied last. It is tried first, so that a dead node delays only one request.
    pub(crate) preferred: AtomicUsize,
    authentication: Option<SecretKey>,
}

impl Client {
    /// Creates a client for these nodes. It connects with the first request.
    ///
    /// # Errors
    /// Returns an error if there is no node, a certificate is invalid, or TLS does not start.
    pub fn new(nodes: Vec<Endpoint>, options: Options) -> Result<Self, String> {
        if nodes.is_empty() {
            return Err("there is no node to connect to".to_owned());
        }
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls::config(options.trusted_certificates.as_deref())?)
            .connect_timeout(options.connect_timeout)
            .timeout(options.response_timeout)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .build()
            .map_err(|error| format!("the HTTP client cannot start: {error}"))?;
        Ok(Self {
            http,
            nodes,
            preferred: AtomicUsize::new(0),
            authentication: options.authentication,
        })
    }

    /// Signs a message, which includes its magic byte: `POST /keys/<pkh>`. Other signers may answer with a high s.
    /// Such a signature is returned with the low one.
    ///
    /// # Errors
    /// Returns an error if there is no valid signature. After [`ClientError::AllNodesFailed`] it is
    /// safe to try again.
    pub async fn sign(&self, key: &PublicKey, message: &[u8]) -> Result<Signature, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            signature: String,
        }
        let hash = key.hash();
        let mut path = format!("/keys/{hash}?version={SIGNATURE_VERSION}");
        if let Some(secret) = &self.authentication {
            let proof = secret.sign(&authentication_message(&hash, message));
            path = format!("{path}&authentication={proof}");
        }
        let message_json = format!("\"{}\"", hex::encode(message));
        let (node, body): (_, Body) = self.ask(&path, Some(&message_json)).await?;
        let is_valid = |signature: &Signature| key.verify(message, signature).is_ok();
        parse_and_verify(node, key, &body.signature, is_valid)
    }

    /// Returns who may send requests: `GET /authorized_keys`.
    ///
    /// # Errors
    /// Returns an error if there is no valid response.
    pub async fn authorized_keys(&self) -> Result<Authorized, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            authorized_keys: Option<Vec<PublicKeyHash>>,
        }
        let (_, body): (_, Body) = self.ask("/authorized_keys", None).await?;
        let keys = body.authorized_keys;
        Ok(keys.map_or(Authorized::Anyone, Authorized::Only))
    }

    /// Returns the public key of a hash: `GET /keys/<pkh>`.
    ///
    /// # Errors
    /// Returns an error if there is no such key. That is an [`ErrorResponse`](ClientError::ErrorResponse)
    /// with status 404.
    pub async fn public_key(&self, key: &PublicKeyHash) -> Result<PublicKey, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            public_key: PublicKey,
        }
        let (node, body): (_, Body) = self.ask(&format!("/keys/{key}"), None).await?;
        match body.public_key.hash() == *key {
            true => Ok(body.public_key),
            false => Err(ClientError::invalid(
                node,
                &format!("the public key is not that of {key}"),
            )),
        }
    }

    /// Returns all keys of the signer: `GET /known_keys`. Signers refuse this unless it is allowed.
    ///
    /// # Errors
    /// Returns an error if there is no valid response.
    pub async fn known_keys(&self) -> Result<Vec<PublicKeyHash>, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            known_keys: Vec<PublicKeyHash>,
        }
        let (_, body): (_, Body) = self.ask("/known_keys", None).await?;
        Ok(body.known_keys)
    }

    /// Returns the proof of possession of a tz4 key, over its own public key or `instead`:
    /// `GET /bls_prove_possession/<pkh>`. Signers refuse this unless it is allowed.
    ///
    /// # Errors
    /// Returns an error if there is no valid proof. Only tz4 keys have one.
    pub async fn prove_possession(
        &self,
        key: &PublicKey,
        proved_key: Option<PublicKey>,
    ) -> Result<Signature, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            bls_prove_possession: String,
        }
        let hash = key.hash();
        let mut query = Vec::new();
        if let Some(other) = &proved_key {
            query.push(format!("bls_pk={other}"));
        }
        if let Some(secret) = &self.authentication {
            let proof = secret.sign(&possession_authentication_message(
                &hash,
                proved_key.as_ref(),
            ));
            query.push(format!("authentication={proof}"));
        }
        let path = format!("/bls_prove_possession/{hash}?{}", query.join("&"));
        let (node, body): (_, Body) = self.ask(&path, None).await?;
        let message = ProofOfPossession::new(key, proved_key);
        let is_valid = |proof: &Signature| {
            let message = message.as_ref();
            message.is_some_and(|message| key.verify_possession(message.bytes(), proof).is_ok())
        };
        parse_and_verify(node, key, &body.bls_prove_possession, is_valid)
    }
}

/// Returns the signature in a reply, if it is valid.
fn parse_and_verify(
    node: Endpoint,
    key: &PublicKey,
    text: &str,
    is_valid: impl FnOnce(&Signature) -> bool,
) -> Result<Signature, ClientError> {
    match Signature::parse(key.curve(), text).map(Signature::normalized) {
        Ok(signature) if is_valid(&signature) => Ok(signature),
        Ok(_) => Err(ClientError::invalid(
            node,
            &format!("the signature is not of {}", key.hash()),
        )),
        Err(error) => Err(ClientError::invalid(node, &error)),
    }
}
