//! Messages that a node refuses from a peer with a valid key (R22).

use std::time::Duration;

use openraft::raft::VoteRequest;
use raft_store::codec::{self, MAX_FRAME, Request};
use raft_store::hello::Boot;
use raft_store::types::{Types, Vote};
use rules::{ClusterId, NodeId};

use super::world::World;
use crate::cluster::gossip::hello_channel::HelloReply;
use crate::peers::addresses::Addresses;
use crate::peers::peer_client::PeerClient;
use crate::peers::peer_table::NumberedHello;
use crate::peers::tls::OwnKey;
use crate::peers::transport::{CallError, PeerMessage, PeerRequest, RequestKind};
use crate::peers::trust::PeerTrust;

/// A connection to node 1 with the key of node 3.
struct Impostor {
    client: PeerClient,
    boot: Boot,
}

impl Impostor {
    fn new(world: &World) -> Self {
        let data_dir = world.nodes[&NodeId(3)].data_dir();
        let key = OwnKey::new(data_dir.identity().key()).unwrap();
        let member = world.nodes[&NodeId(1)].view().borrow().members[&NodeId(1)].clone();
        let client = PeerClient::new(&key, NodeId(1), &member, &Addresses::default()).unwrap();
        Self {
            client,
            boot: data_dir.boot(),
        }
    }

    async fn call(
        &self,
        kind: RequestKind,
        boot: Boot,
        body: Vec<u8>,
    ) -> Result<PeerMessage, CallError> {
        let message = PeerMessage { boot, body };
        let request = PeerRequest { kind, message };
        self.client.call(request, Duration::from_secs(2)).await
    }

    /// Sends a hello, and returns whether node 1 trusts it.
    async fn send_hello(&self, hello: &NumberedHello) -> PeerTrust {
        let body = codec::encode(hello).unwrap();
        let response = self
            .call(RequestKind::Hello, self.boot, body)
            .await
            .unwrap();
        let reply: HelloReply = codec::decode(&response.body).unwrap();
        reply.trust
    }

    async fn rejection_reason(&self, kind: RequestKind, boot: Boot, body: Vec<u8>) -> String {
        match self.call(kind, boot, body).await {
            Err(CallError::NotHandled(reason)) => reason.text,
            other => panic!("not rejected: {other:?}"),
        }
    }
}

/// Returns the hello that the real node 3 would send next.
fn genuine_hello(world: &World) -> NumberedHello {
    let node = &world.nodes[&NodeId(3)].0;
    node.gossip
        .next_hello(node.context.raft_node.get().unwrap())
}

fn pre_vote_request(candidate: NodeId) -> Vec<u8> {
    // A pre-vote changes nothing.
    let request = VoteRequest::<Types>::new(Vote::new(1, candidate), None);
    codec::encode_form(&Request::PreVote(request)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_with_another_nodes_id_is_refused_r22() {
    let world = World::bootstrapped().await;
    world
        .wait_for_view(NodeId(1), "what the others have committed", |view| {
            let hello = |peer: NodeId| view.peers[&peer].hello.as_ref();
            [NodeId(2), NodeId(3)].iter().all(|peer| {
                hello(*peer).is_some_and(|hello| hello.committed.is_some())
                    && view.peers[peer].reported_trust.is_some()
            })
        })
        .await;
    let impostor = Impostor::new(&world);

    // Under its own ID, the sender gets as far as the check of its empty log.
    let valid = impostor.rejection_reason(
        RequestKind::Raft,
        impostor.boot,
        pre_vote_request(NodeId(3)),
    );
    let reason = valid.await;
    assert!(reason.contains("another node's log reaches"), "{reason}");

    let wrong = impostor.rejection_reason(
        RequestKind::Raft,
        impostor.boot,
        pre_vote_request(NodeId(2)),
    );
    assert_eq!(
        wrong.await,
        "the message claims to be from node 2, but was sent by node 3"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_boot_without_a_hello_is_refused_r22() {
    let world = World::bootstrapped().await;
    let impostor = Impostor::new(&world);
    let other = Boot {
        nonce: [7; 16],
        ..impostor.boot
    };
    let large = MAX_FRAME + 1;

    for (kind, body) in [
        (RequestKind::Raft, pre_vote_request(NodeId(3))),
        (RequestKind::Snapshot, pre_vote_request(NodeId(3))),
        (RequestKind::Snapshot, vec![0; large]),
        (RequestKind::Forward, pre_vote_request(NodeId(3))),
    ] {
        assert_eq!(
            impostor.rejection_reason(kind, other, body).await,
            format!(
                "node 3 has not sent a status message since it started (boot {}), so it is not \
                 trusted yet",
                other.counter
            )
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hello_of_another_cluster_or_key_is_refused_r22() {
    let world = World::bootstrapped().await;
    let impostor = Impostor::new(&world);

    let mut wrong_cluster = genuine_hello(&world);
    wrong_cluster.hello.boot.nonce = [7; 16];
    wrong_cluster.hello.cluster = ClusterId([0xcc; 16]);
    let trust = impostor.send_hello(&wrong_cluster).await;
    let PeerTrust::Foreign(reason) = trust else {
        panic!("{trust:?}")
    };
    assert!(
        reason.starts_with(&format!("it belongs to cluster {}", "cc".repeat(16))),
        "{reason}"
    );

    let mut wrong_key = genuine_hello(&world);
    wrong_key.hello.boot.nonce = [7; 16];
    wrong_key.hello.fingerprint = world.nodes[&NodeId(2)].data_dir().identity().fingerprint();
    let trust = impostor.send_hello(&wrong_key).await;
    std::assert_matches!(trust, PeerTrust::Foreign(_));

    // The trusted boot stays trusted.
    let valid = impostor.call(
        RequestKind::Raft,
        impostor.boot,
        pre_vote_request(NodeId(3)),
    );
    if let Err(error) = valid.await {
        assert!(!error.to_string().contains("status message"), "{error}");
    }
}

/// Otherwise, a leader's message could overwrite the old vote on a restored disk before any peer
/// had noticed it.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_refuses_raft_until_the_sender_trusts_it_r11() {
    let mut world = World::bootstrapped().await;
    let impostor = Impostor::new(&world);
    world.stop(NodeId(1)).await;
    let hello = genuine_hello(&world);
    world.stop(NodeId(2)).await;
    world.stop(NodeId(3)).await;

    world.start(NodeId(1)).await;
    assert_eq!(impostor.send_hello(&hello).await, PeerTrust::Trusted);

    // Node 3 is stopped, so it has not said yet that it trusts node 1.
    let early = impostor.rejection_reason(
        RequestKind::Raft,
        impostor.boot,
        pre_vote_request(NodeId(3)),
    );
    assert_eq!(
        early.await,
        "this node is still waiting for the sender to confirm that it is trusted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_forward_to_itself_r21() {
    let world = World::bootstrapped().await;
    let to_itself = world.nodes[&NodeId(1)].key_status(NodeId(1), &[], Duration::from_secs(1));
    let error = to_itself.await.unwrap_err();
    std::assert_matches!(error, CallError::NotHandled(_));
}
