//! The public [`Client`], with one method per route of the signer API.

use std::time::Duration;

use serde::Deserialize;
use tezos::authentication::{authentication_message, possession_authentication_message};
use tezos::possession::ProofOfPossession;
use tezos::{PublicKey, PublicKeyHash, SecretKey, Signature};

use crate::failover::{Failover, Reply};
use crate::{ClientError, Endpoint, tls};

/// The signature version that we request, as Octez has done since protocol 025. For tz4 keys it
/// selects the proof-of-possession scheme, the only one that Quorate supports.
const SIGNATURE_VERSION: &str = "3";

/// Settings for a [`Client`]. Use `..Options::default()` for those that you don't need to change.
#[derive(Debug)]
pub struct Options {
    /// The authorized key with which to authenticate requests. Default: none.
    pub authentication: Option<SecretKey>,
    /// How long to wait for a connection to a node. Default: 500 ms.
    pub connect_timeout: Duration,
    /// How long to wait for each node's response. Default: 2.5 s, which is slightly longer than the
    /// 2 s after which a node gives up and responds with 502.
    pub response_timeout: Duration,
    /// The PEM certificates to trust for `https://` nodes. Default: none. The system's trust store
    /// is never used.
    ///
    /// Each can be a certificate authority or a node's own certificate. A node's own certificate is
    /// pinned, so its name and expiration date aren't checked.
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

/// The clients from which a signer accepts requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Authorized {
    /// Requests don't need to be authenticated.
    Anyone,
    /// Requests must be signed with one of these keys.
    Only(Vec<PublicKeyHash>),
}

/// A client for a single remote signer, or for the nodes of one cluster.
///
/// Create it with an authorized key and the addresses of your nodes, fetch the public key, and sign:
///
/// ```
/// use std::error::Error;
///
/// use client::tezos::{SecretKey, Signature};
/// use client::{Client, Options};
///
/// async fn sign(authorized_key: &str, message: &[u8]) -> Result<Signature, Box<dyn Error>> {
///     let nodes = vec!["http://10.0.0.1:6732".parse()?, "http://10.0.0.2:6732".parse()?];
///     let options = Options {
///         authentication: Some(SecretKey::parse(authorized_key)?),
///         ..Options::default()
///     };
///     let client = Client::new(nodes, options)?;
///
///     let key = client.public_key(&"tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse()?).await?;
///     Ok(client.sign(&key, message).await?)
/// }
/// ```
#[derive(Debug)]
pub struct Client {
    nodes: Failover,
    authentication: Option<SecretKey>,
}

impl Client {
    /// Creates a client for `nodes`. It doesn't connect until the first request.
    ///
    /// # Errors
    /// Returns an error if `nodes` is empty, a certificate is invalid, or TLS can't be initialized.
    pub fn new(nodes: Vec<Endpoint>, options: Options) -> Result<Self, String> {
        if nodes.is_empty() {
            return Err("at least one node is required".to_owned());
        }

        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls::config(options.trusted_certificates.as_deref())?)
            .connect_timeout(options.connect_timeout)
            .timeout(options.response_timeout)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .user_agent("quorate")
            .build()
            .map_err(|error| format!("cannot initialize the HTTP client: {error}"))?;

        Ok(Self {
            nodes: Failover::new(http, nodes),
            authentication: options.authentication,
        })
    }

    /// Signs `message`, which must include its magic byte (`POST /keys/<pkh>`).
    ///
    /// An ECDSA signature is always returned in its low-s form, even if the signer sent a high s.
    ///
    /// # Errors
    /// Returns an error if the request is refused or fails, or if the signature doesn't verify.
    /// It's safe to retry after [`ClientError::AllNodesFailed`].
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
        let Reply { node, body } = self.nodes.post::<Body>(&path, &message_json).await?;
        parse_and_verify(node, key, &body.signature, |signature| {
            key.verify(message, signature).is_ok()
        })
    }

    /// Returns the keys that can authenticate requests (`GET /authorized_keys`).
    ///
    /// # Errors
    /// Returns an error if no node sends a valid response.
    pub async fn authorized_keys(&self) -> Result<Authorized, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            authorized_keys: Option<Vec<PublicKeyHash>>,
        }

        let reply = self.nodes.get::<Body>("/authorized_keys").await?;
        match reply.body.authorized_keys {
            Some(keys) => Ok(Authorized::Only(keys)),
            None => Ok(Authorized::Anyone),
        }
    }

    /// Returns the public key for an address (`GET /keys/<pkh>`).
    ///
    /// # Errors
    /// Returns an error if no node sends the matching key. An unknown key results in a
    /// [`ClientError::ErrorResponse`] with status 404.
    pub async fn public_key(&self, key: &PublicKeyHash) -> Result<PublicKey, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            public_key: PublicKey,
        }

        let Reply { node, body } = self.nodes.get::<Body>(&format!("/keys/{key}")).await?;
        if body.public_key.hash() != *key {
            let reason = format!("the public key does not match {key}");
            return Err(ClientError::invalid(node, &reason));
        }
        Ok(body.public_key)
    }

    /// Lists the signer's keys (`GET /known_keys`).
    ///
    /// # Errors
    /// Returns an error if the signer doesn't enable this route, or no node sends a valid response.
    pub async fn known_keys(&self) -> Result<Vec<PublicKeyHash>, ClientError> {
        #[derive(Deserialize)]
        struct Body {
            known_keys: Vec<PublicKeyHash>,
        }

        let reply = self.nodes.get::<Body>("/known_keys").await?;
        Ok(reply.body.known_keys)
    }

    /// Requests a proof of possession from a tz4 key (`GET /bls_prove_possession/<pkh>`). The proof
    /// covers `proved_key` if one is given, and `key` itself otherwise.
    ///
    /// # Errors
    /// Returns an error if the signer doesn't enable this route, either key isn't a tz4 key, or no
    /// node sends a valid proof.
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
        let Reply { node, body } = self.nodes.get::<Body>(&path).await?;

        let message = ProofOfPossession::new(key, proved_key);
        parse_and_verify(node, key, &body.bls_prove_possession, |proof| {
            message.is_some_and(|message| key.verify_possession(message.bytes(), proof).is_ok())
        })
    }
}

/// Parses and normalizes the signature that `node` sent, and returns it if it passes `is_valid`.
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
            &format!("the signature is not valid for {}", key.hash()),
        )),
        Err(error) => Err(ClientError::invalid(node, &error)),
    }
}
