//! Handles requests to the signer API, and passes those that need a signature to [`SignPath`].
//!
//! Octez calls `GET /keys/...` and `GET /authorized_keys` before every signature. Both are served
//! from local state, so they work on any node, even without a leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use rules::command::Refusal;
use rules::policy::{PossessionRequest, Requester};
use serde_json::json;
use tezos::{PublicKey, PublicKeyHash};

use super::body;
use super::error::{HttpResponse, RequestError};
use super::message;
use super::negotiation;
use super::query::Query;
use super::route::Route;
use crate::config::{PlainHttp, SignerApi};
use crate::http::Handler;
use crate::metrics::Metrics;
use crate::records::Records;
use crate::request::reply::{self, RefusalContext, Refused, Reply};
use crate::request::{ClientAddress, SignRequest, SignerRequest};
use crate::sign::SignPath;

const OPERATION_MAGIC_BYTE: u8 = 0x03;

/// The size of an operation's magic byte and branch. Every real operation is longer, but the
/// payloads that setup guides use to test a signer aren't.
const OPERATION_HEAD_BYTES: usize = 33;

/// The signer API of one node.
#[derive(Debug)]
pub struct SignerService {
    path: Arc<SignPath>,
    config: SignerApi,
    metrics: Arc<Metrics>,
    records: Records,
}

impl SignerService {
    pub fn new(
        path: Arc<SignPath>,
        config: SignerApi,
        metrics: Arc<Metrics>,
        records: Records,
    ) -> Arc<Self> {
        Arc::new(Self {
            path,
            config,
            metrics,
            records,
        })
    }

    pub async fn respond(&self, request: Request<Body>) -> HttpResponse {
        let response = self
            .try_respond(request)
            .await
            .unwrap_or_else(|error| error.to_response());
        self.metrics.count_response(response.status().as_u16());
        response
    }

    async fn try_respond(&self, request: Request<Body>) -> Result<HttpResponse, RequestError> {
        let route = match self.check_head(&request) {
            Ok(route) => route,
            Err(error) => {
                body::discard(request, &self.config.limits);
                return Err(error);
            }
        };

        match route {
            Route::AuthorizedKeys => Ok(self.authorized_keys()),
            Route::KnownKeys if self.config.allow_list_known_keys => Ok(self.known_keys()),
            Route::KnownKeys => Err(RequestError::Disabled {
                text: "List known keys request not allowed.",
                setting: "allow_list_known_keys",
            }),
            Route::Key(key) if request.method() == Method::POST => self.sign(key, request).await,
            Route::Key(key) => Ok(self.public_key(key)),
            Route::ProvePossession(key) if self.config.allow_to_prove_possession => {
                let query = parse_query(&request, Query::PROVE)?;
                self.prove(key, query, ClientAddress::from_request(&request))
                    .await
            }
            Route::ProvePossession(_) => Err(RequestError::Disabled {
                text: "Request to prove possession is not allowed.",
                setting: "allow_to_prove_possession",
            }),
            Route::BakerReady(key) => Ok(self.note_readiness(key, request.method() == Method::PUT)),
        }
    }

    /// Validates the method, path and headers. These and the later checks run in the same order as
    /// octez-signer's, so that a request with several problems gets the same error from both.
    fn check_head(&self, request: &Request<Body>) -> Result<Route, RequestError> {
        if request.method() == Method::HEAD {
            return Err(RequestError::Head);
        }

        let route = Route::find(request.uri().path(), &self.config.base_path)?;
        let method = request.method().as_str();
        let allowed = route.allowed();
        if !allowed.split(", ").any(|allowed| allowed == method) {
            return Err(RequestError::Method { allowed });
        }

        // The only POST is a signing request, which checks its own headers to record the refusal.
        if request.method() != Method::POST {
            check_headers(request)?;
        }
        Ok(route)
    }

    async fn sign(
        &self,
        key: PublicKeyHash,
        request: Request<Body>,
    ) -> Result<HttpResponse, RequestError> {
        let client = ClientAddress::from_request(&request);
        let uri = request.uri().clone();
        let query = check_headers(&request).and_then(|()| parse_query(&request, Query::SIGN));
        // Read the message even after an error, so that the status can say what wasn't signed, and
        // whether the baker sent it.
        let message = self.read_message(request).await;
        if let Err(error) = query.as_ref().and(message.as_ref()) {
            let bytes = message.clone().unwrap_or_default();
            let authentication = Query::find_authentication(uri.query());
            self.record_rejection(client, key, bytes, authentication, error)
                .await;
        }
        let query = query?;
        let bytes = message?;

        // The reply to a test says that the key is enrolled, so an unknown key must take the normal
        // path and be refused there.
        let is_test =
            bytes.starts_with(&[OPERATION_MAGIC_BYTE]) && bytes.len() <= OPERATION_HEAD_BYTES;
        if is_test && self.path.replica().state().keys.contains_key(&key) {
            return Err(RequestError::TestMessage);
        }

        let signer_request = SignerRequest::Sign(SignRequest {
            key,
            bytes,
            authentication: query.authentication,
            version: query.version,
            authorized_only: self.authorized_only(),
        });
        Ok(self.reply(client, signer_request).await)
    }

    async fn read_message(&self, request: Request<Body>) -> Result<Vec<u8>, RequestError> {
        let body = body::read(request, &self.config.limits).await?;
        message::parse(&body).map_err(|error| {
            RequestError::Malformed(format!("Failed to parse the request body: {error}"))
        })
    }

    /// Records a malformed signing request as a refusal. Otherwise, a baker whose requests we can't
    /// parse would seem to have stopped sending any. `bytes` is empty if the message wasn't read.
    async fn record_rejection(
        &self,
        client: ClientAddress,
        key: PublicKeyHash,
        bytes: Vec<u8>,
        authentication: Option<String>,
        error: &RequestError,
    ) {
        let is_interrupted = matches!(
            error,
            RequestError::BodyTimeout(_) | RequestError::UnreadableBody(_)
        );
        if is_interrupted || !self.path.replica().state().keys.contains_key(&key) {
            return;
        }

        let request = SignerRequest::Sign(SignRequest {
            key,
            bytes,
            authentication,
            version: None,
            authorized_only: self.authorized_only(),
        });
        let reason =
            format!("{error}; if your baker sent this, check any proxy, or upgrade Quorate");
        self.path.record_malformed(client, &request, reason).await;
    }

    async fn prove(
        &self,
        key: PublicKeyHash,
        query: Query,
        client: ClientAddress,
    ) -> Result<HttpResponse, RequestError> {
        let bls_pk = query
            .bls_pk
            .map(|text| text.parse::<PublicKey>())
            .transpose()
            .map_err(|error| {
                RequestError::Malformed(format!(
                    "Failed to parse the query string: bls_pk: {error}"
                ))
            })?;

        let signer_request = SignerRequest::Prove(PossessionRequest {
            key,
            bls_pk,
            requester: Requester::Client {
                authentication: query.authentication,
            },
            authorized_only: self.authorized_only(),
        });
        Ok(self.reply(client, signer_request).await)
    }

    async fn reply(&self, client: ClientAddress, request: SignerRequest) -> HttpResponse {
        let key = request.key();
        let reply = self.path.handle_client_request(client, request).await;

        let state = self.path.replica().state();
        let enrolled = state.keys.get(&key);
        reply.to_http_with(RefusalContext {
            enrolled,
            client,
            is_threshold_key: self.path.is_threshold_key(&key),
        })
    }

    /// Returns whether this listener serves only keys that require request authentication.
    fn authorized_only(&self) -> bool {
        self.config.allow_plain_http == PlainHttp::AuthorizedKeysOnly && self.config.tls.is_none()
    }

    fn public_key(&self, key: PublicKeyHash) -> HttpResponse {
        let state = self.path.replica().state();
        let Some(enrolled) = state.keys.get(&key) else {
            return unknown_key(key);
        };

        let body = json!({ "public_key": enrolled.public_key });
        reply::json(StatusCode::OK, &body)
    }

    fn note_readiness(&self, key: PublicKeyHash, is_ready: bool) -> HttpResponse {
        if !self.path.replica().state().keys.contains_key(&key) {
            return unknown_key(key);
        }

        self.records.note_readiness(key, is_ready);
        reply::json(StatusCode::OK, &json!({ "ready": is_ready }))
    }

    fn known_keys(&self) -> HttpResponse {
        let state = self.path.replica().state();
        let keys: Vec<&PublicKeyHash> = state.keys.keys().collect();
        reply::json(StatusCode::OK, &json!({ "known_keys": keys }))
    }

    /// Lists the authorized keys of all enabled keys together, since the protocol has only one
    /// list.
    fn authorized_keys(&self) -> HttpResponse {
        let state = self.path.replica().state();
        // Octez asks before every signature, and many keys share a baker, so hash each one once.
        let bakers: BTreeSet<&PublicKey> = state
            .keys
            .values()
            .filter(|key| !key.is_stopped())
            .flat_map(|key| &key.policy.authorized_keys)
            .collect();
        let clients: BTreeSet<_> = bakers.into_iter().map(PublicKey::hash).collect();

        // `{}` means that no authentication is required. An empty list would make Octez fail.
        let body = if clients.is_empty() {
            json!({})
        } else {
            json!({ "authorized_keys": clients })
        };
        reply::json(StatusCode::OK, &body)
    }
}

fn unknown_key(key: PublicKeyHash) -> HttpResponse {
    let refused = Refused {
        key,
        consensus: None,
        refusal: Refusal::UnknownKey,
    };
    Reply::from(refused).to_http()
}

impl Handler for SignerService {
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> HttpResponse {
        self.respond(request.map(Body::new)).await
    }
}

fn check_headers(request: &Request<Body>) -> Result<(), RequestError> {
    if request.method() == Method::POST && !negotiation::has_json_body(request.headers()) {
        return Err(RequestError::ContentType);
    }
    if !negotiation::accepts_json(request.headers()) {
        return Err(RequestError::NotAcceptable);
    }
    Ok(())
}

fn parse_query(request: &Request<Body>, known: &[&str]) -> Result<Query, RequestError> {
    Query::parse(request.uri().query(), known).map_err(|error| {
        RequestError::Malformed(format!("Failed to parse the query string: {error}"))
    })
}
