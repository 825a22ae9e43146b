//! Tests signing with a threshold key, including when one node is compromised.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rules::NodeId;
use rules::command::Edit;
use tezos::authentication::authentication_message;
use tezos::{PublicKeyHash, SecretKey, Sharing};

use super::*;
use crate::cluster::{KeyHolder, NodeShares};
use crate::keys::KeyStatus;
use crate::keys::share::Share;
use crate::request::{PartialSignRequest, PartialsBySplit};

/// Three nodes with a share each, and a baker that signs its requests.
struct ThresholdCluster {
    world: World,
    full_key: SecretKey,
    baker: SecretKey,
    /// The old split, and the new one.
    splits: [BTreeMap<NodeId, Arc<Share>>; 2],
}

fn split(full_key: &SecretKey) -> BTreeMap<NodeId, Arc<Share>> {
    let (sharing, secrets) = Sharing::split(full_key, 2, &[1, 2, 3].into()).unwrap();
    let proof = full_key
        .prove_possession(full_key.public_key().as_raw())
        .unwrap();
    secrets
        .into_iter()
        .map(|(holder, secret)| {
            let share = Share::new(sharing.clone(), NodeId(holder), proof.clone(), secret).unwrap();
            (NodeId(holder), Arc::new(share))
        })
        .collect()
}

impl ThresholdCluster {
    async fn start() -> Self {
        Self::with_splits([&[0]; 3]).await
    }

    /// Starts a cluster in which `held_splits[i]` lists the splits that node `i + 1` has shares
    /// from.
    async fn with_splits(held_splits: [&[usize]; 3]) -> Self {
        let full_key = SecretKey::generate(Curve::Bls12_381).unwrap();
        let baker = SecretKey::generate(Curve::Ed25519).unwrap();
        let splits = [split(&full_key), split(&full_key)];
        let held_splits: BTreeMap<NodeId, _> = (1..).map(NodeId).zip(held_splits).collect();
        let keyring = |node: NodeId| {
            let shares = held_splits[&node]
                .iter()
                .map(|split| Arc::clone(&splits[*split][&node]));
            let keyring = Keyring::default().with_shares(shares);
            keyring.with_default_authorized_keys(vec![baker.public_key().clone()])
        };
        let world = World::with_keyrings(3, &Limits::default(), keyring).await;
        // Leave request authentication out of the policy, as a compromised leader could.
        world
            .enroll(full_key.public_key(), SignatureMode::Auto)
            .await;
        Self {
            world,
            full_key,
            baker,
            splits,
        }
    }

    fn key(&self) -> PublicKeyHash {
        self.full_key.public_key().hash()
    }

    fn request(&self, client: Option<&SecretKey>, bytes: Vec<u8>) -> SignRequest {
        let signed = authentication_message(&self.key(), &bytes);
        SignRequest {
            key: self.key(),
            bytes,
            authentication: client.map(|client| client.sign(&signed).to_string()),
            version: None,
            authorized_only: false,
        }
    }

    async fn send(&self, node: NodeId, bytes: Vec<u8>) -> Reply {
        let request = self.request(Some(&self.baker), bytes);
        self.world.send(node, SignerRequest::Sign(request)).await
    }

    /// Asks a follower directly for its partial signature, as a compromised leader could.
    async fn request_partial(&self, request: SignRequest) -> Result<PartialsBySplit, String> {
        let leader = self.world.leader().await;
        let follower = self.world.follower().await;
        let node = &self.world.nodes[&leader];
        let request = PartialSignRequest {
            request,
            entry: node.path.replica().state().applied().unwrap().index,
            splits: [self.splits[0][&leader].sharing().id()].into(),
        };
        node.node
            .cluster
            .request_partial_signatures(follower, request, Duration::from_secs(1))
            .await
    }
}

fn bls_attestation(level: u32, payload: u8) -> Vec<u8> {
    let head = [&[0x13, 0x7a, 0x06, 0xa7, 0x70], [7; 32].as_slice(), &[41]].concat();
    [
        head,
        level.to_be_bytes().to_vec(),
        vec![0; 4],
        vec![payload; 32],
    ]
    .concat()
}

/// Returns the operation with which a consensus key takes the spendable balance.
fn drain() -> Vec<u8> {
    [&[3], [7; 32].as_slice(), &[9], &[0; 63]].concat()
}

#[tokio::test(start_paused = true)]
async fn any_two_nodes_produce_the_same_signature_as_the_full_key() {
    let cluster = ThresholdCluster::start().await;
    let message = bls_attestation(10, 1);

    for cut in [1, 2, 3].map(NodeId) {
        cluster.world.cut(cut);
        let leader = cluster.world.leader().await;
        let combined = signature(&cluster.send(leader, message.clone()).await);
        assert_eq!(combined, cluster.full_key.sign(&message));

        cluster.world.reconnect(cut);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_signs_only_what_its_state_granted_last() {
    let cluster = ThresholdCluster::start().await;
    let request_partial =
        |bytes| cluster.request_partial(cluster.request(Some(&cluster.baker), bytes));

    for level in [9, 10] {
        assert_signed(&cluster.send(NodeId(1), bls_attestation(level, 1)).await);
    }
    assert_eq!(
        request_partial(bls_attestation(10, 1)).await.unwrap().len(),
        1
    );

    for (bytes, expected) in [
        (bls_attestation(10, 2), "another message was granted"),
        (bls_attestation(11, 1), "never granted"),
        (bls_attestation(9, 1), "below the high watermark"),
        (drain(), "signs only blocks"),
        (b"Quorate: stop".to_vec(), "magic byte"),
    ] {
        let refused = request_partial(bytes).await.unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }

    let key = cluster.key();
    let generation = 1;
    cluster
        .world
        .command(OperatorCommand::Disable { key, generation })
        .await;
    assert_eq!(
        request_partial(bls_attestation(10, 1)).await.unwrap_err(),
        "the key is disabled"
    );
}

#[tokio::test(start_paused = true)]
async fn an_authorized_key_listed_only_in_the_replicated_state_is_not_trusted() {
    let cluster = ThresholdCluster::start().await;
    let granted = bls_attestation(10, 1);

    assert_signed(&cluster.send(NodeId(1), granted.clone()).await);
    let unauthenticated = cluster.request(None, granted.clone());
    assert!(
        cluster
            .request_partial(unauthenticated.clone())
            .await
            .unwrap_err()
            .contains("no authentication")
    );

    let reply = cluster
        .world
        .send(NodeId(1), SignerRequest::Sign(unauthenticated))
        .await;
    assert_eq!(refusal(&reply), Refusal::NotAuthenticated);

    let attacker = SecretKey::generate(Curve::Ed25519).unwrap();
    let edit = Box::new(Edit {
        authorized_keys: Some(vec![
            attacker.public_key().clone(),
            cluster.baker.public_key().clone(),
        ]),
        ..Edit::default()
    });
    let key = cluster.key();
    let generation = 1;
    cluster
        .world
        .command(OperatorCommand::Edit {
            key,
            generation,
            edit,
        })
        .await;
    let forged = cluster.request(Some(&attacker), granted);
    assert!(
        cluster
            .request_partial(forged)
            .await
            .unwrap_err()
            .contains("`bakers`")
    );

    let forged = SignerRequest::Sign(cluster.request(Some(&attacker), bls_attestation(11, 1)));
    assert_eq!(
        refusal(&cluster.world.send(NodeId(1), forged).await),
        Refusal::NotFromBaker
    );

    // The forged request must not have used up the level.
    assert_signed(&cluster.send(NodeId(1), bls_attestation(11, 2)).await);
}

#[tokio::test(start_paused = true)]
async fn a_threshold_key_proves_possession_but_refuses_operations() {
    let cluster = ThresholdCluster::start().await;
    assert_eq!(
        refusal(&cluster.send(NodeId(1), drain()).await),
        Refusal::SharedKey
    );

    let prove = |bls_pk| {
        let request = PossessionRequest {
            key: cluster.key(),
            bls_pk,
            requester: Requester::Operator,
            authorized_only: false,
        };
        cluster.world.send(NodeId(2), SignerRequest::Prove(request))
    };
    let proof = cluster
        .full_key
        .prove_possession(cluster.full_key.public_key().as_raw())
        .unwrap();
    assert_eq!(prove(None).await, Reply::Proven { proof });

    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    assert_eq!(
        refusal(&prove(Some(other.public_key().clone())).await),
        Refusal::SharedKey
    );
}

#[tokio::test(start_paused = true)]
async fn signing_requires_two_shares_from_the_same_split() {
    let message = bls_attestation(10, 1);
    for held_splits in [[&[0, 1][..], &[0], &[1]], [&[1], &[0, 1], &[0, 1]]] {
        let cluster = ThresholdCluster::with_splits(held_splits).await;
        let combined = signature(&cluster.send(NodeId(1), message.clone()).await);
        assert_eq!(combined, cluster.full_key.sign(&message));
    }

    let cluster = ThresholdCluster::with_splits([&[0], &[1], &[]]).await;
    let Reply::Failed(failed @ Failed::CannotSign { .. }) = cluster.send(NodeId(1), message).await
    else {
        panic!("shares from different splits must not combine");
    };
    let text = failed.to_string();
    assert!(
        text.contains("share is from a different split") && text.contains("no share"),
        "{text}"
    );
}

/// A node that immediately responds with fixed partial signatures.
struct ByzantineNode(PartialsBySplit);

impl KeyHolder for ByzantineNode {
    fn sign(
        self: Arc<Self>,
        _: SignerRequest,
        _: Option<ForwardContext>,
    ) -> BoxFuture<'static, Reply> {
        std::future::pending().boxed()
    }

    fn key_status(&self, _: &[PublicKeyHash]) -> Vec<KeyStatus> {
        Vec::new()
    }

    fn sign_partial(
        self: Arc<Self>,
        _: NodeId,
        _: PartialSignRequest,
        _: Instant,
    ) -> BoxFuture<'static, Result<PartialsBySplit, String>> {
        std::future::ready(Ok(self.0.clone())).boxed()
    }

    fn shares(self: Arc<Self>, _: bool) -> BoxFuture<'static, NodeShares> {
        std::future::pending().boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_partial_signature_is_discarded() {
    let cluster = ThresholdCluster::start().await;
    let (leader, byzantine) = (cluster.world.leader().await, cluster.world.follower().await);
    let id = cluster.splits[0][&byzantine].sharing().id();
    let invalid_point = Signature::from_raw(Curve::Bls12_381, &[0xff; 96]).unwrap();
    let wrong = [
        cluster.full_key.sign(b"another message"),
        invalid_point,
        cluster.baker.sign(b""),
    ];

    for (level, partial) in (10..).zip(wrong) {
        let compromised = &cluster.world.nodes[&byzantine].node.cluster;
        compromised.set_key_holder(Arc::new(ByzantineNode([(id, partial)].into())));
        let message = bls_attestation(level, 1);
        assert_eq!(
            signature(&cluster.send(leader, message.clone()).await),
            cluster.full_key.sign(&message)
        );
    }
}

/// Returns the median signing latency. Only the network and the disks take time here.
async fn median_latency(world: &World, request: impl Fn(Vec<u8>) -> SignerRequest) -> Duration {
    let leader = world.leader().await;
    let mut times = Vec::new();
    for level in 10..20 {
        let started = Instant::now();
        assert_signed(&world.send(leader, request(bls_attestation(level, 1))).await);
        times.push(started.elapsed());
    }
    times.sort();
    times[5]
}

#[tokio::test(start_paused = true)]
async fn a_threshold_key_adds_one_round_trip() {
    let cluster = ThresholdCluster::start().await;
    let request = |bytes| SignerRequest::Sign(cluster.request(Some(&cluster.baker), bytes));
    let threshold_latency = median_latency(&cluster.world, request).await;
    let (world, signer) = start_cluster(3, Curve::Bls12_381).await;
    let full_key_latency = median_latency(&world, |bytes| sign_request(&signer.key(), bytes)).await;
    assert_eq!(threshold_latency, full_key_latency * 2);
}
