//! Tests the readiness checks and the HTTP responses of the ops port.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::Counter;
use rules::NodeId;
use rules::health::{DiskHealth, Power};
use status::StuckReason;
use tezos::PublicKeyHash;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::cluster::{Capabilities, View};
use crate::metrics::{Metrics, RequestRoute, Stage};
use crate::ops::{Ops, serve_ops};
use crate::peers::peer_table::PeerState;
use crate::request::reply::Reply;
use crate::tasks::Tasks;

fn leader() -> HealthFacts {
    HealthFacts {
        view: View {
            own_id: Some(NodeId(1)),
            voters: [1, 2, 3].map(NodeId).into(),
            leader: Some(NodeId(1)),
            is_leader: true,
            quorum_ack_at: ago(20),
            ..View::default()
        },
        capabilities: Capabilities {
            can_sign: [(key(), true)].into(),
            ..Capabilities::default()
        },
        ..HealthFacts::default()
    }
}

fn follower() -> HealthFacts {
    let mut facts = leader();
    let mut peer = PeerState::default();
    peer.hello_at = ago(100);
    facts.view.leader = Some(NodeId(2));
    facts.view.is_leader = false;
    facts.view.quorum_ack_at = None;
    facts.view.peers = BTreeMap::from([(NodeId(2), peer)]);
    facts.capabilities.can_sign = [(key(), false)].into();
    facts
}

fn key() -> PublicKeyHash {
    PublicKeyHash::from_bytes(&[0; 21]).unwrap()
}

fn ago(ms: u64) -> Option<Instant> {
    Instant::now().checked_sub(Duration::from_millis(ms))
}

fn health(facts: &HealthFacts) -> Health {
    HealthEvaluator::new(&Times::default()).evaluate(facts, Instant::now())
}

#[test]
fn an_idle_cluster_of_one_node_is_ready() {
    let mut facts = leader();
    facts.view.voters = [NodeId(1)].into();
    facts.view.quorum_ack_at = None;
    assert!(health(&facts).failed.is_empty());
}

#[test]
fn a_leader_and_a_follower_are_ready() {
    assert!(health(&leader()).is_ready());
    assert!(health(&leader()).is_ready_leader);
    assert!(
        health(&follower()).is_ready(),
        "a follower is ready without a secret key"
    );
    assert!(!health(&follower()).is_ready_leader);
}

#[test]
fn no_preference_between_nodes_affects_readiness() {
    let conditions: [fn(&mut Capabilities); 7] = [
        |node| node.disk = DiskHealth::Slow,
        |node| node.disk = DiskHealth::AlmostFull,
        |node| node.disk = DiskHealth::Full,
        |node| node.is_low_on_space = true,
        |node| node.is_damaged = true,
        |node| node.power = Power::Battery,
        |node| node.power = Power::LowBattery,
    ];

    for condition in conditions {
        let mut alone = leader();
        alone.view.voters = [NodeId(1)].into();

        for mut facts in [leader(), follower(), alone] {
            condition(&mut facts.capabilities);
            assert!(health(&facts).is_ready(), "{facts:?}");
        }
    }
}

#[test]
fn each_condition_of_readiness_has_a_check() {
    type Change = fn(&mut HealthFacts);
    let rows: [(HealthFacts, Change, Check); 10] = [
        (
            leader(),
            |facts| facts.view.voters = [2, 3].map(NodeId).into(),
            Check::Voter,
        ),
        (
            leader(),
            |facts| facts.capabilities.draining = true,
            Check::Serving,
        ),
        (
            leader(),
            |facts| facts.view.stuck = [(NodeId(1), StuckReason::Disk)].into(),
            Check::Store,
        ),
        (leader(), |facts| facts.view.leader = None, Check::Leader),
        (
            leader(),
            |facts| facts.view.quorum_ack_at = ago(1_600),
            Check::Leader,
        ),
        (
            leader(),
            |facts| facts.view.quorum_ack_at = None,
            Check::Leader,
        ),
        (follower(), |facts| facts.view.peers.clear(), Check::Leader),
        (
            follower(),
            |facts| leader_peer(facts).hello_at = ago(2_000),
            Check::Leader,
        ),
        (
            follower(),
            |facts| leader_peer(facts).untrusted_because = Some("a clone".to_owned()),
            Check::Leader,
        ),
        (
            leader(),
            |facts| facts.capabilities.can_sign = [(key(), false)].into(),
            Check::Keys,
        ),
    ];

    for (mut facts, change, expected) in rows {
        change(&mut facts);
        let health = health(&facts);
        assert_eq!(health.failed, [expected], "{facts:?}");
        assert_eq!(health.leader.is_none(), expected == Check::Leader);
        assert!(!health.is_ready_leader, "{facts:?}");
    }

    let mut nothing_enrolled = leader();
    nothing_enrolled.capabilities.can_sign.clear();
    assert!(health(&nothing_enrolled).is_ready());
    assert_eq!(health(&HealthFacts::default()).role, NodeRole::Unformed);
}

fn leader_peer(facts: &mut HealthFacts) -> &mut PeerState {
    facts.view.peers.get_mut(&NodeId(2)).unwrap()
}

#[test]
fn readiness_survives_an_election_but_not_quorum_loss() {
    let mut evaluator = HealthEvaluator::new(&Times::default());
    let start = Instant::now();
    let mut leaderless = follower();
    leaderless.view.leader = None;
    assert!(evaluator.evaluate(&follower(), start).is_ready());
    assert!(
        evaluator
            .evaluate(&leaderless, start + Duration::from_millis(2_900))
            .is_ready()
    );
    assert!(
        !evaluator
            .evaluate(&leaderless, start + Duration::from_millis(3_100))
            .is_ready()
    );
    assert!(
        evaluator
            .evaluate(&leader(), start + Duration::from_millis(3_200))
            .is_ready()
    );

    // The grace period applies to elections only.
    let mut draining = leader();
    draining.capabilities.draining = true;
    assert!(
        !evaluator
            .evaluate(&draining, start + Duration::from_millis(3_300))
            .is_ready()
    );
}

/// The ops listener, with facts that a test can change.
struct Probe {
    port: u16,
    metrics: Arc<Metrics>,
    facts: Arc<Mutex<HealthFacts>>,
    monitor: Monitor,
    stop: watch::Sender<bool>,
}

async fn probe(facts: HealthFacts) -> Probe {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let facts = Arc::new(Mutex::new(facts));
    let shared = Arc::clone(&facts);
    let source: HealthFactsSource = Arc::new(move || shared.lock().unwrap().clone());
    let monitor = Monitor::start(
        source,
        &Times::default(),
        Ticker::start(),
        Tasks::new(|name| panic!("the {name} task crashed")),
    );

    let metrics = Arc::new(Metrics::default());
    let ops = Ops::new(monitor.clone(), Arc::clone(&metrics), None);
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(serve_ops(listener, ops, stopped));

    Probe {
        port,
        metrics,
        facts,
        monitor,
        stop,
    }
}

impl Probe {
    async fn send(&self, method: &str, path: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let request = format!("{method} {path} HTTP/1.0\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Returns the value of each series of the counters and histograms.
    async fn counters(&self) -> BTreeMap<String, String> {
        let text = self.send("GET", "/metrics").await;
        let lines = text.lines().filter_map(|line| line.rsplit_once(' '));
        lines
            .filter(|(series, _)| series.contains("_total") || series.contains("_seconds_"))
            .map(|(series, value)| (series.to_owned(), value.to_owned()))
            .collect()
    }

    async fn status(&self, method: &str, path: &str) -> String {
        self.send(method, path)
            .await
            .split(' ')
            .nth(1)
            .unwrap()
            .to_owned()
    }
}

#[tokio::test]
async fn probes_return_200_or_503() {
    let mut probe = probe(leader()).await;
    for path in [
        "/livez",
        "/readyz",
        "/leader",
        "/readyz/leader",
        "/readyz/keys",
    ] {
        let response = probe.send("GET", path).await;
        assert!(response.starts_with("HTTP/1.0 200 OK\r\n"), "{response}");
        assert!(response.contains("x-signer-role: leader\r\n"), "{response}");
        assert!(
            response.ends_with("\r\n\r\n{\"role\":\"leader\",\"status\":\"ok\"}\n"),
            "{response}"
        );
        let head = probe.send("HEAD", path).await;
        assert!(
            head.starts_with("HTTP/1.0 200 OK\r\n") && head.ends_with("\r\n\r\n"),
            "{head}"
        );
    }

    probe.facts.lock().unwrap().capabilities.draining = true;
    probe
        .monitor
        .latest
        .wait_for(|evaluation| !evaluation.health.is_ready())
        .await
        .unwrap();
    for path in ["/readyz", "/leader", "/readyz/serving"] {
        let response = probe.send("GET", path).await;
        assert!(response.starts_with("HTTP/1.0 503 "), "{response}");
        assert!(response.contains("retry-after: 1\r\n"), "{response}");
    }
    assert!(
        probe
            .send("GET", "/readyz")
            .await
            .contains("\"failed\":[\"serving\"]")
    );
    assert_eq!(
        probe.status("GET", "/livez").await,
        "200",
        "liveness must not depend on readiness"
    );
    assert_eq!(probe.status("GET", "/readyz/leader").await, "200");
    drop(probe.stop);
}

#[tokio::test]
async fn a_rejected_method_does_not_run_the_route() {
    #[derive(Debug)]
    struct Scrapes(Counter);

    impl Collector for Scrapes {
        fn encode(&self, _encoder: DescriptorEncoder<'_>) -> fmt::Result {
            self.0.inc();
            Ok(())
        }
    }

    let probe = probe(follower()).await;
    let scrapes: Counter = Counter::default();
    probe.metrics.register_collector(Scrapes(scrapes.clone()));

    assert_eq!(probe.status("POST", "/metrics").await, "405");
    assert_eq!(scrapes.get(), 0);
    assert_eq!(probe.status("GET", "/metrics").await, "200");
    assert_eq!(scrapes.get(), 1);
}

#[tokio::test]
async fn the_health_port_is_read_only_r44() {
    let probe = probe(follower()).await;
    for method in ["POST", "PUT", "DELETE", "OPTIONS", "PATCH"] {
        for path in [
            "/livez",
            "/readyz",
            "/leader",
            "/metrics",
            "/status",
            "/readyz/keys",
        ] {
            let response = probe.send(method, path).await;
            assert!(
                response.starts_with("HTTP/1.0 405 "),
                "{method} {path}: {response}"
            );
            assert!(response.contains("allow: GET, HEAD\r\n"), "{response}");
        }
    }
    for path in [
        "/readyz/",
        "/readyz/nothing",
        "/livez/x",
        "/keys",
        "/readyzz",
    ] {
        assert_eq!(probe.status("GET", path).await, "404", "{path}");
        assert_eq!(probe.status("POST", path).await, "404", "{path}");
    }

    let status = probe.send("GET", "/status").await;
    assert!(
        status.contains("\"role\":\"follower\"") && status.contains("\"ready\":true"),
        "{status}"
    );

    let metrics = probe.send("GET", "/metrics").await;
    assert!(
        metrics.contains("\r\ncontent-type: application/openmetrics-text"),
        "{metrics}"
    );
    assert!(metrics.contains("quorate_build_info{version="), "{metrics}");
    assert!(metrics.ends_with("# EOF\n"), "{metrics}");
}

#[tokio::test]
async fn every_series_exists_before_its_first_count() {
    let probe = probe(leader()).await;
    let before = probe.counters().await;
    let conflict = r#"quorate_refusals_total{reason="conflict"}"#;
    assert_eq!(before.get(conflict).map(String::as_str), Some("0"));
    let not_zero = before
        .iter()
        .find(|(_, value)| !["0", "0.0"].contains(&value.as_str()));
    assert_eq!(not_zero, None);

    let signature = tezos::SecretKey::generate(tezos::Curve::P256)
        .unwrap()
        .sign(b"");
    let signed = |replayed| Reply::Signed {
        signature: signature.clone(),
        replayed,
    };
    let proof = signature.clone();
    let consensus = ["block", "preattestation", "attestation"];
    let mut replies = vec![
        ("possession", Reply::Proven { proof }),
        ("operation", signed(false)),
    ];
    for kind in consensus {
        replies.extend([(kind, signed(false)), (kind, signed(true))]);
    }
    for (reply, status, ..) in crate::request::reply::tests::rows() {
        probe.metrics.count_response(status);
        let kinds = consensus
            .into_iter()
            .chain(["operation", "possession", "unread"]);
        replies.extend(kinds.map(|kind| (kind, reply.clone())));
    }

    for (kind, reply) in replies {
        for route in [RequestRoute::Here, RequestRoute::Peer, RequestRoute::Leader] {
            probe
                .metrics
                .count_reply(kind, &reply, route, Duration::ZERO);
        }
    }
    for stage in [Stage::Commit, Stage::Sign, Stage::Release] {
        probe.metrics.time_stage(stage, async {}).await;
    }

    let after = probe.counters().await;
    assert!(after.keys().eq(before.keys()), "{before:#?}\n{after:#?}");
    let uncounted = after
        .iter()
        .find(|(series, value)| series.contains("_refusals_") && *value == "0");
    assert_eq!(uncounted, None);
}
