//! Sends a signing request to a node's HTTP service, and records the exchange in the history.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Response};
use checker::history::Event;
use http_body_util::BodyExt as _;
use serde_json::Value;
use tezos::PublicKeyHash;
use tokio::time::{sleep, timeout};

use super::fault_point::FaultPoint;
use super::host::RunningNode;
use super::keys::authorized_key;
use super::network::Machine;
use super::recorder::key_text;
use super::shares;
use super::world::World;

#[derive(Clone, Debug)]
pub struct SigningRequest {
    /// Identifies the baker.
    pub client: u64,
    pub key: PublicKeyHash,
    pub bytes: Vec<u8>,
}

/// What the baker receives.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SigningResponse {
    /// The HTTP status, or [`NO_RESPONSE`].
    pub status: u16,
    pub signature: Option<String>,
    /// The error message.
    pub text: String,
}

impl SigningResponse {
    /// Returns whether the node signed or refused, so that there is no point in retrying.
    pub const fn is_decision(&self) -> bool {
        !matches!(self.status, NO_RESPONSE | 500 | 502 | 503)
    }
}

/// The status of a request whose connection was refused, reset or timed out.
pub const NO_RESPONSE: u16 = 0;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestTiming {
    /// The network latency in each direction.
    pub one_way: Duration,
    /// When the client closes the connection.
    pub client_timeout: Duration,
}

/// The timeout of a load balancer in front of the nodes.
pub const SERVER_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Sends a request to one machine, without retrying.
pub async fn send(
    world: &Arc<World>,
    machine: Machine,
    signing: &SigningRequest,
    timing: RequestTiming,
) -> SigningResponse {
    let request = world.history.next_request();
    world.history.write(Event::Asked {
        request,
        client: signing.client,
        node: world.node_of(machine).unwrap_or_default(),
        key: key_text(signing.key),
        bytes: hex::encode(&signing.bytes),
    });

    let posted = http_request(signing, authenticate(world, signing));
    sleep(timing.one_way).await;
    let running = world.running(machine);
    let answer = match running.filter(|running| running.process.is_alive()) {
        None => no_response("connection refused"),
        Some(running) => match timeout(timing.client_timeout, post(&running, posted)).await {
            Ok(answer) => answer,
            Err(_elapsed) => no_response("timed out"),
        },
    };
    sleep(timing.one_way).await;

    if answer.status == 200 && answer.signature.is_some() {
        world.coverage.count("answer: signed");
    } else if answer.text.starts_with("no leader") {
        world.coverage.count("answer: no leader");
    } else if answer.status == 500 {
        world.coverage.count("answer: cannot sign");
    }
    world.history.write(Event::Answered {
        request,
        status: answer.status,
        signature: answer.signature.clone(),
        text: answer.text.clone(),
    });
    answer
}

/// Signs a request with the client's authorized key, if the key requires that.
fn authenticate(world: &World, signing: &SigningRequest) -> Option<String> {
    if world.plan.has_redundant_bakers(signing.key) {
        let baker_key = authorized_key(signing.client)?;
        return shares::signed_request(Some(&baker_key), signing.key, signing.bytes.clone())
            .authentication;
    }
    if !world.plan.is_threshold(signing.key) {
        return None;
    }

    let signed = shares::signed_request(
        shares::baker_key().as_deref(),
        signing.key,
        signing.bytes.clone(),
    );
    world.intercepted_requests.lock().push(signed.clone());
    signed.authentication
}

/// Runs the handler in the node's process. Dropping the future cancels it, like a disconnect.
async fn post(running: &RunningNode, request: Request) -> SigningResponse {
    let is_stopping = *running.drain.stop_signing().borrow();
    let signer = match running.signer.get() {
        Some(signer) if !is_stopping => signer,
        _ => return no_response("connection refused"),
    };

    let service = Arc::clone(signer);
    let serving = running
        .process
        .tasks()
        .spawn(async move { service.respond(request).await });
    let serving = AbortOnDrop(serving);
    let Ok(Ok(response)) = running.process.unless_ended(serving).await else {
        return no_response("connection reset");
    };

    if running.process.reach(FaultPoint::ReplyingToBaker).is_err() {
        return no_response("connection reset");
    }
    read(response).await
}

fn http_request(signing: &SigningRequest, authentication: Option<String>) -> Request {
    let body = format!("\"{}\"", hex::encode(&signing.bytes));
    let mut request = Request::new(Body::from(body));
    *request.method_mut() = Method::POST;

    let query = authentication.map(|signature| format!("?authentication={signature}"));
    if let Ok(uri) = format!("/keys/{}{}", signing.key, query.unwrap_or_default()).parse() {
        *request.uri_mut() = uri;
    }

    let json = axum::http::HeaderValue::from_static("application/json");
    request.headers_mut().insert(CONTENT_TYPE, json);
    request
}

async fn read<B>(response: Response<B>) -> SigningResponse
where
    B: axum::body::HttpBody<Data = bytes::Bytes>,
{
    let status = response.status().as_u16();
    let Ok(body) = response.into_body().collect().await else {
        return no_response("connection reset");
    };

    let body = body.to_bytes();
    let json: Value = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let string = |value: &Value| value.as_str().map(str::to_owned);
    SigningResponse {
        status,
        signature: json.get("signature").and_then(string),
        text: json.pointer("/0/msg").and_then(string).unwrap_or_default(),
    }
}

fn no_response(reason: &str) -> SigningResponse {
    SigningResponse {
        status: NO_RESPONSE,
        signature: None,
        text: reason.to_owned(),
    }
}

/// A task that is aborted with its handle, as a server drops a request when the connection closes.
struct AbortOnDrop<T>(tokio::task::JoinHandle<T>);

impl<T> Future for AbortOnDrop<T> {
    type Output = Result<T, tokio::task::JoinError>;

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        std::pin::Pin::new(&mut self.0).poll(context)
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
