//! The read-only ops port, which serves the status page, health checks and metrics.
//!
//! The `Monitor` supplies the latest results of the health checks. The `Observer` collects the more
//! detailed facts behind the status page and the [roster](crate::facts::Roster).

pub mod health;
pub mod heartbeat_url;
pub mod load_balancers;
pub(crate) mod problem_watch;
mod problems;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use jiff::Timestamp;
use raft_store::replica::system_clock;
use raft_store::runtime::run_blocking;
use serde_json::{Value, json};
use status::Overview;
use tokio::net::TcpListener;
use tokio::sync::watch;

pub(crate) use self::problems::ProblemMetric;

use self::health::{Check, Health, HealthFacts, Monitor};
use crate::config::Limits;
use crate::facts::Observer;
use crate::http::{Handler, serve};
use crate::metrics::Metrics;
use crate::request::reply;

pub(crate) const CONNECTIONS_MAX: usize = 32;

#[derive(Clone, Copy)]
enum Route {
    Page,
    Overview,
    Haproxy,
    Nodes,
    Membership,
    MembershipChanges,
    BakerHost,
    Baking,
    Live,
    Ready,
    Leader,
    Metrics,
    Status,
    Check(Check),
}

impl Route {
    fn from_path(path: &str) -> Option<Self> {
        let route = match path {
            "/" => Self::Page,
            "/overview" => Self::Overview,
            "/haproxy.cfg" => Self::Haproxy,
            "/nodes" => Self::Nodes,
            "/membership" => Self::Membership,
            "/membership/changes" => Self::MembershipChanges,
            "/baker-host" => Self::BakerHost,
            "/baking" => Self::Baking,
            "/livez" => Self::Live,
            "/readyz" => Self::Ready,
            "/leader" => Self::Leader,
            "/metrics" => Self::Metrics,
            "/status" => Self::Status,
            _ => {
                let name = path.strip_prefix("/readyz/")?;
                Self::Check(Check::ALL.into_iter().find(|check| check.name() == name)?)
            }
        };
        Some(route)
    }
}

/// The request handler for the ops port.
pub(crate) struct Ops {
    monitor: Monitor,
    metrics: Arc<Metrics>,
    /// `None` only in tests of the health probes, which run without a cluster.
    observer: Option<Arc<Observer>>,
}

impl Ops {
    pub(crate) fn new(
        monitor: Monitor,
        metrics: Arc<Metrics>,
        observer: Option<Arc<Observer>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            monitor,
            metrics,
            observer,
        })
    }

    /// Returns `None` if the route needs an observer and there is none.
    async fn respond(
        &self,
        route: Route,
        request: &Request<Incoming>,
    ) -> Option<Response<Full<Bytes>>> {
        let health = self.monitor.health();
        let observer = self.observer.as_deref();
        let caller = request
            .extensions()
            .get::<SocketAddr>()
            .map(|address| address.ip().to_canonical());

        let response = match route {
            Route::Page => html(status::page(&observer?.status(), &current_time())),
            Route::Overview => {
                reply::json(StatusCode::OK, &json!(Overview::new(&observer?.status())))
            }
            Route::Haproxy => haproxy(observer?),
            Route::Nodes => reply::json(StatusCode::OK, &json!(observer?.roster())),
            Route::Membership => membership(observer?, request.uri().query(), caller),
            Route::MembershipChanges => membership_changes(observer?, request.uri().query()).await,
            Route::BakerHost => reply::json(StatusCode::OK, &json!(observer?.host_report(caller))),
            Route::Baking => baking(observer?),
            Route::Live => health_response(self.monitor.is_alive(), &health, &[]),
            Route::Ready => {
                if let Some((observer, client)) = observer.zip(caller) {
                    observer.record_health_check(client);
                }
                health_response(health.is_ready(), &health, &health.failed)
            }
            Route::Leader => health_response(health.is_ready_leader, &health, &[]),
            Route::Metrics => self.metrics(request),
            Route::Status => reply::json(StatusCode::OK, &status(&self.monitor.facts(), &health)),
            Route::Check(check) => health_response(!health.failed.contains(&check), &health, &[]),
        };
        Some(response)
    }

    fn metrics(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        // A manual request doesn't show that alerting is set up, so only Prometheus counts.
        let is_prometheus = request
            .headers()
            .contains_key("x-prometheus-scrape-timeout-seconds");
        if is_prometheus && let Some(observer) = &self.observer {
            observer.record_scrape();
        }

        let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        // Some collectors read files, and a second scrape waits for the first.
        match run_blocking(|| self.metrics.encode_text()) {
            Ok(text) => reply::text(StatusCode::OK, content_type, text),
            Err(_) => reply::empty(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

impl Handler for Ops {
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let Some(route) = Route::from_path(request.uri().path()) else {
            return reply::empty(StatusCode::NOT_FOUND);
        };

        // Check the method before running the route, which may record its caller or wait.
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut response = reply::empty(StatusCode::METHOD_NOT_ALLOWED);
            let allowed = HeaderValue::from_static("GET, HEAD");
            response.headers_mut().insert(header::ALLOW, allowed);
            return response;
        }

        self.respond(route, &request)
            .await
            .unwrap_or_else(|| reply::empty(StatusCode::NOT_FOUND))
    }
}

fn current_time() -> String {
    let seconds = i64::try_from(system_clock()().as_secs()).unwrap_or_default();
    let time = Timestamp::from_second(seconds).unwrap_or_default();
    time.strftime("%F %T UTC").to_string()
}

fn parameter(query: Option<&str>, name: &str) -> Option<String> {
    form_urlencoded::parse(query?.as_bytes())
        .find(|(key, _)| key == name)
        .map(|(_, value)| value.into_owned())
}

/// Returns the node list, signed together with the caller's nonce.
fn membership(
    observer: &Observer,
    query: Option<&str>,
    caller: Option<IpAddr>,
) -> Response<Full<Bytes>> {
    // Baker hosts poll this route, so it is also where they introduce themselves.
    if let Some(caller) = caller
        && let Some(Ok(name)) = parameter(query, "host").map(|name| name.parse())
    {
        observer.record_host_name(caller, name);
    }

    let digits = parameter(query, "nonce").unwrap_or_default();
    let mut nonce = [0; 32];
    if hex::decode_to_slice(digits, &mut nonce).is_err() {
        return reply::json(
            StatusCode::BAD_REQUEST,
            &json!({ "error": "expected ?nonce= and 64 hexadecimal digits" }),
        );
    }

    match observer.signed_membership(&nonce) {
        Some(signed) => reply::json(StatusCode::OK, &json!(signed)),
        None => reply::empty(StatusCode::SERVICE_UNAVAILABLE),
    }
}

/// A long poll that returns 200 once the voters differ from `?voters=`, or 204 if they don't.
async fn membership_changes(observer: &Observer, query: Option<&str>) -> Response<Full<Bytes>> {
    let voters = parameter(query, "voters").unwrap_or_default();
    let Ok(known) = voters.split(',').map(str::parse).collect() else {
        return reply::json(
            StatusCode::BAD_REQUEST,
            &json!({ "error": "expected ?voters= and comma-separated fingerprints" }),
        );
    };

    if observer.voters_change_from(&known).await {
        reply::empty(StatusCode::OK)
    } else {
        reply::empty(StatusCode::NO_CONTENT)
    }
}

fn baking(observer: &Observer) -> Response<Full<Bytes>> {
    let Some(reason) = observer.status().not_baking else {
        return reply::json(StatusCode::OK, &json!({ "status": "ok" }));
    };

    let body = json!({ "status": "unavailable", "reason": reason });
    reply::json(StatusCode::SERVICE_UNAVAILABLE, &body)
}

fn haproxy(observer: &Observer) -> Response<Full<Bytes>> {
    // A configuration for HTTPS would need the operator's certificates.
    let roster = observer.roster();
    if roster.nodes.is_empty() || roster.https {
        return reply::empty(StatusCode::NOT_FOUND);
    }

    let title = "HAProxy in front of your Quorate nodes. Fetch this file again when they change.";
    let config = load_balancers::haproxy_config(title, &roster);
    reply::text(StatusCode::OK, "text/plain; charset=utf-8", config)
}

/// Serves HTML with a content security policy that forbids scripts and external resources.
fn html(page: String) -> Response<Full<Bytes>> {
    let mut response = reply::text(StatusCode::OK, "text/html; charset=utf-8", page);
    let policy = HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'");
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

/// Returns 200 or 503. Load balancers need extra rules for other statuses.
fn health_response(passes: bool, health: &Health, failed: &[Check]) -> Response<Full<Bytes>> {
    let role = health.role.name();
    let failed: Vec<&str> = failed.iter().map(|check| check.name()).collect();
    let (status, text) = if passes {
        (StatusCode::OK, "ok")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
    };
    let body = if failed.is_empty() {
        json!({ "status": text, "role": role })
    } else {
        json!({ "status": text, "role": role, "failed": failed })
    };

    let mut response = reply::json(status, &body);
    let headers = response.headers_mut();
    headers.insert("x-signer-role", HeaderValue::from_static(role));
    if !passes {
        headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// Builds the body of `GET /status`. Scripts depend on its fields.
fn status(facts: &HealthFacts, health: &Health) -> Value {
    let view = &facts.view;
    let peers = view.peers.iter().map(|(id, peer)| {
        let status = json!({
            "hello_age_ms": peer.age().map(|age| age.as_millis()),
            "untrusted_because": peer.untrusted_because,
        });
        (id.to_string(), status)
    });

    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "node": view.own_id,
        "role": health.role.name(),
        "ready": health.is_ready(),
        "failed": health.failed.iter().map(|check| check.name()).collect::<Vec<_>>(),
        "leader": health.leader,
        "term": view.term,
        "committed": view.committed,
        "applied": view.applied,
        "quorum_ack_age_ms": view.quorum_ack_at.map(|at| at.elapsed().as_millis()),
        "voters": view.voters,
        "peers": peers.collect::<serde_json::Map<_, _>>(),
    })
}

/// Serves the routes on `listener`, without TLS, until `stop` is true.
pub(crate) async fn serve_ops(listener: TcpListener, ops: Arc<Ops>, stop: watch::Receiver<bool>) {
    let limits = Limits {
        connections_max: CONNECTIONS_MAX,
        ..Limits::default()
    };
    serve(listener, None, limits, ops, stop).await;
}
