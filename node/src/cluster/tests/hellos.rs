//! The size of hellos, and their recovery from network faults, in virtual time.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raft_store::hello::Boot;
use rules::NodeId;
use rules::member::Fingerprint;
use tokio::time::{Instant, sleep, timeout};

use super::simulated::bootstrapped;
use super::simulation::{Node, World, address, key, lock};
use crate::cluster::View;
use crate::hello::RecordsReport;
use crate::peers::transport::{
    CallError, PACKET_MAX, Peer, PeerMessage, PeerRequest, PeerService, RequestKind,
};

const SECOND: Duration = Duration::from_secs(1);

/// Sits in front of node 2, and records or disturbs the hellos of node 1.
#[derive(Clone, Debug)]
struct Tap {
    service: Arc<dyn PeerService>,
    state: Arc<Mutex<TapState>>,
}

#[derive(Debug, Default)]
struct TapState {
    fault: Option<Fault>,
    requests: Vec<PeerRequest>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    LargePacketsLost,
    RepliesLost,
    Duplicates,
}

impl Tap {
    fn reset(&self, fault: Option<Fault>) {
        *self.state.lock() = TapState {
            fault,
            ..TapState::default()
        };
    }

    fn count(&self, kind: RequestKind) -> usize {
        self.state
            .lock()
            .requests
            .iter()
            .filter(|request| request.kind == kind)
            .count()
    }

    async fn pass(self, peer: Peer, request: PeerRequest) -> Result<PeerMessage, CallError> {
        let fault = self.state.lock().fault;
        let length = request.message.body.len();
        self.state.lock().requests.push(request.clone());
        if fault == Some(Fault::LargePacketsLost) && length >= PACKET_MAX.into() {
            return pending().await;
        }

        let response = self.service.handle(peer, request.clone()).await?;
        self.state.lock().bytes += length + response.body.len();
        match fault {
            Some(Fault::RepliesLost) => pending().await,
            Some(Fault::Duplicates) => self.service.handle(peer, request).await,
            Some(Fault::LargePacketsLost) | None => Ok(response),
        }
    }
}

type Response = BoxFuture<'static, Result<PeerMessage, CallError>>;

impl PeerService for Tap {
    fn check(&self, peer: Peer, kind: RequestKind, boot: Boot) -> Result<(), CallError> {
        self.service.check(peer, kind, boot)
    }

    fn handle(&self, peer: Peer, request: PeerRequest) -> Response {
        if peer.id == NodeId(1)
            && matches!(request.kind, RequestKind::Hello | RequestKind::HelloDelta)
        {
            return Box::pin(self.clone().pass(peer, request));
        }
        self.service.handle(peer, request)
    }

    fn handle_discovery(
        &self,
        sender: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> Response {
        self.service.handle_discovery(sender, request)
    }
}

async fn tapped_cluster() -> (BTreeMap<NodeId, Node>, Tap) {
    let world = Arc::<World>::default();
    let nodes = bootstrapped(&world).await;
    sleep(5 * SECOND).await;

    let mut ports = lock(&world.ports);
    let port = ports.get_mut(&address(NodeId(2))).unwrap();
    let tap = Tap {
        service: Arc::clone(&port.service),
        state: Arc::default(),
    };
    port.service = Arc::new(tap.clone());
    (nodes, tap)
}

/// Publishes a report on nodes 1 and 2, and checks that each receives the other's with the next
/// hello.
async fn assert_update_arrives(nodes: &BTreeMap<NodeId, Node>, text: &str) {
    for id in [1, 2].map(NodeId) {
        let report = RecordsReport {
            unmonitored_reason: Some(text.to_owned()),
            ..RecordsReport::default()
        };
        nodes[&id]
            .cluster
            .update_hello_extensions(|extensions| extensions.records = Some(report));
    }
    sleep(Duration::from_millis(650)).await;

    for (receiver, sender) in [(NodeId(1), NodeId(2)), (NodeId(2), NodeId(1))] {
        let report = nodes[&receiver].cluster.view().borrow().peers[&sender]
            .extensions
            .records
            .clone();
        assert_eq!(report.unwrap().unmonitored_reason.as_deref(), Some(text));
    }
}

async fn assert_stays(node: &Node, description: &str, holds: impl Fn(&View) -> bool) {
    let mut view = node.cluster.view();
    assert!(
        timeout(4 * SECOND, view.wait_for(|view| !holds(view)))
            .await
            .is_err(),
        "the link didn't stay {description}"
    );
}

fn is_healthy(view: &View) -> bool {
    let peer = &view.peers[&NodeId(2)];
    peer.call_error.is_none() && peer.trusts_this_node() && peer.untrusted_because.is_none()
}

#[tokio::test(start_paused = true)]
async fn unchanged_parts_of_a_hello_are_not_sent_again() {
    let (nodes, tap) = tapped_cluster().await;
    assert_update_arrives(&nodes, &"long".repeat(100)).await;

    tap.reset(None);
    sleep(10 * SECOND).await;
    assert_eq!(tap.count(RequestKind::Hello), 0);
    let exchanges = tap.count(RequestKind::HelloDelta);
    let average = tap.state.lock().bytes / exchanges;
    assert!(average < 450, "an exchange takes {average} bytes");
    assert_update_arrives(&nodes, "short").await;
}

#[tokio::test(start_paused = true)]
async fn a_link_that_drops_large_packets_is_reported_until_it_recovers_r18() {
    let (nodes, tap) = tapped_cluster().await;
    for phase in 0..4 {
        sleep(phase * SECOND / 2).await;
        tap.reset(Some(Fault::LargePacketsLost));
        let started = Instant::now();
        nodes[&NodeId(3)]
            .sees(|view| !view.reaches(NodeId(1), NodeId(2)))
            .await;
        assert!(
            started.elapsed() < 4 * SECOND,
            "reported after {:?}",
            started.elapsed()
        );
        assert_stays(&nodes[&NodeId(3)], "down", |view| {
            !view.reaches(NodeId(1), NodeId(2))
        })
        .await;

        tap.reset(None);
        nodes[&NodeId(3)]
            .sees(|view| view.reaches(NodeId(1), NodeId(2)))
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn duplicated_and_delayed_hellos_cause_no_failure() {
    let (nodes, tap) = tapped_cluster().await;
    tap.reset(Some(Fault::Duplicates));
    assert_stays(&nodes[&NodeId(1)], "healthy", is_healthy).await;
    assert_update_arrives(&nodes, "duplicated").await;

    let delayed = tap.state.lock().requests.clone();
    tap.reset(None);
    for request in delayed.into_iter().rev() {
        tap.service
            .handle(
                Peer {
                    id: NodeId(1),
                    key: key(NodeId(1)),
                },
                request,
            )
            .await
            .ok();
    }
    assert_stays(&nodes[&NodeId(1)], "healthy", is_healthy).await;
    assert_eq!(
        tap.count(RequestKind::Hello),
        1,
        "one full hello restores the baseline"
    );
}

#[tokio::test(start_paused = true)]
async fn compression_resumes_after_lost_replies() {
    let (nodes, tap) = tapped_cluster().await;
    tap.reset(Some(Fault::RepliesLost));
    nodes[&NodeId(1)].sees(|view| !is_healthy(view)).await;

    tap.reset(None);
    nodes[&NodeId(1)].sees(is_healthy).await;
    assert_stays(&nodes[&NodeId(1)], "healthy", is_healthy).await;
    assert_eq!(tap.count(RequestKind::Hello), 1);
}
