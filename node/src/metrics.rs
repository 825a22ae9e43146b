//! Prometheus metrics, and the recent activity and faults that feed the status page.
//!
//! Refusals and failures are counted separately (P4). Every label has a bounded set of values, so
//! that a client can't create arbitrarily many series.

mod conflicts;
mod faults;
mod recent;
mod series;

use std::future::Future;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry, Unit};
use raft_store::replica::Replica;
use status::Reason;
use tezos::PublicKeyHash;
use tokio::sync::broadcast;
use tokio::time::Instant;

use self::conflicts::{Conflicts, ConflictsByKey};
use crate::request::reply::Reply;
pub use faults::Faults;
use recent::RecentActivity;
pub use recent::RequestOutcome;

type Labels<const N: usize> = [(&'static str, &'static str); N];
type Histograms<const N: usize> = Family<Labels<N>, Histogram, fn() -> Histogram>;

/// The metrics of one node.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    requests: Family<Labels<3>, Counter>,
    refusals: Family<Labels<1>, Counter>,
    failures: Family<Labels<1>, Counter>,
    baker_rejections: Family<Labels<1>, Counter>,
    conflicts: Conflicts,
    responses: Family<[(&'static str, u16); 1], Counter>,
    requests_seconds: Histograms<2>,
    stages_seconds: Histograms<1>,
    pub(crate) recent: Mutex<RecentActivity>,
    /// Streams request outcomes to a peer that is running a drill.
    pub(crate) outcomes: broadcast::Sender<RequestOutcome>,
    started: Instant,
}

/// The path of a request through the cluster, as seen by one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestRoute {
    /// The request came to this node, which decided it.
    Here,
    /// Another node forwarded the request to this node, which decided it.
    Peer,
    /// The request came to this node, and the leader decided it.
    Leader,
}

/// A stage of a signing request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Committing the high watermark, or the permit.
    Commit,
    /// Signing and verifying the signature.
    Sign,
    /// Releasing the signature. A recorded signature is committed first.
    Release,
}

impl Default for Metrics {
    fn default() -> Self {
        let metrics = Self {
            registry: Mutex::new(Registry::with_prefix("quorate")),
            requests: Family::default(),
            refusals: Family::default(),
            failures: Family::default(),
            baker_rejections: Family::default(),
            conflicts: Conflicts::default(),
            responses: Family::default(),
            requests_seconds: Family::new_with_constructor(histogram),
            stages_seconds: Family::new_with_constructor(histogram),
            recent: Mutex::default(),
            outcomes: broadcast::Sender::new(1024),
            started: Instant::now(),
        };
        metrics.register();
        series::create(&metrics);
        metrics
    }
}

impl Metrics {
    fn register(&self) {
        let mut registry = self.registry.lock();
        registry.register(
            "requests",
            "Signing requests by kind, result and path",
            self.requests.clone(),
        );
        registry.register(
            "refusals",
            "Requests refused, by reason",
            self.refusals.clone(),
        );
        registry.register(
            "failures",
            "Requests neither signed nor refused, by reason",
            self.failures.clone(),
        );
        registry.register(
            "baker_rejections",
            "Refused and failed requests, except those of strangers and attempts to spend",
            self.baker_rejections.clone(),
        );
        registry.register(
            "http_responses",
            "Responses of the signer API, by status",
            self.responses.clone(),
        );

        registry.register_with_unit(
            "request_duration",
            "Time from request to response on this node",
            Unit::Seconds,
            self.requests_seconds.clone(),
        );
        registry.register_with_unit(
            "stage_duration",
            "Time spent in each signing stage on the leader",
            Unit::Seconds,
            self.stages_seconds.clone(),
        );

        let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "The version of this node", build);
    }

    /// Adds metrics that are read at each scrape.
    pub fn register_collector(&self, collector: impl Collector) {
        self.registry.lock().register_collector(Box::new(collector));
    }

    /// Adds a metric that another component owns and updates.
    pub fn register_one(&self, name: &str, help: &str, metric: &(impl Metric + Clone)) {
        self.registry.lock().register(name, help, metric.clone());
    }

    /// Counts and times a signing request.
    pub fn count_reply(
        &self,
        kind: &'static str,
        reply: &Reply,
        route: RequestRoute,
        took: Duration,
    ) {
        let path = match route {
            RequestRoute::Here => "local",
            RequestRoute::Peer => "for_peer",
            RequestRoute::Leader => "forwarded",
        };

        let kind = ("kind", kind);
        let result = ("result", reply.outcome());
        let path = ("path", path);
        self.requests.get_or_create(&[kind, result, path]).inc();
        self.requests_seconds
            .get_or_create(&[kind, path])
            .observe(took.as_secs_f64());

        // The leader counts the reason for a forwarded request, so don't count it twice.
        if route != RequestRoute::Leader
            && let Some(reason) = reply.reason()
        {
            let reasons = if matches!(reply, Reply::Refused(_)) {
                &self.refusals
            } else {
                &self.failures
            };
            reasons.get_or_create(&[("reason", reason.name())]).inc();
        }
    }

    /// Counts a refusal or a failure that alerts can treat as the baker's.
    pub(crate) fn count_baker_rejection(&self, reason: Reason) {
        self.baker_rejections
            .get_or_create(&[("reason", reason.name())])
            .inc();
    }

    /// Adds the conflicts of each key that is enrolled in `replica`.
    pub fn register_conflicts(&self, replica: Replica) {
        let conflicts = self.conflicts.clone();
        self.register_collector(ConflictsByKey { conflicts, replica });
    }

    /// Counts a conflicting request for an enrolled key.
    pub fn count_conflict(&self, key: &PublicKeyHash) {
        self.conflicts.count(key);
    }

    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Counts a response of the signer API.
    pub fn count_response(&self, status: u16) {
        self.responses.get_or_create(&[("status", status)]).inc();
    }

    /// Runs `work` and records its duration under `stage`.
    pub async fn time_stage<T>(&self, stage: Stage, work: impl Future<Output = T>) -> T {
        let stage = match stage {
            Stage::Commit => "commit",
            Stage::Sign => "sign",
            Stage::Release => "release",
        };

        let started = Instant::now();
        let result = work.await;
        self.stages_seconds
            .get_or_create(&[("stage", stage)])
            .observe(started.elapsed().as_secs_f64());
        result
    }

    /// Returns all metrics in Prometheus' text format.
    pub fn encode_text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry.lock())?;
        Ok(text)
    }
}

/// The buckets range from 0.5 ms, a commit on NVMe, to 8 s, the slowest HSM.
fn histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_5, 2.0, 15))
}
