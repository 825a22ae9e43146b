//! A key that no node has.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rules::command::Edit;
use tezos::authentication::authentication_message;
use tezos::{PublicKeyHash, SecretKey, Sharing};

use super::*;
use crate::cluster::{KeyHolder, NodeShares};
use crate::keys::KeyStatus;
use crate::keys::share::Share;
use crate::request::{PartRequest, Parts};

/// Three nodes with a share each, and a baker that signs its requests.
struct ThresholdCluster {
    world: World,
    whole: SecretKey,
    baker: SecretKey,
    /// The old split, and the new one.
    splits: [BTreeMap<u64, Arc<Share>>; 2],
}

fn split(whole: &SecretKey) -> BTreeMap<u64, Arc<Share>> {
    let (sharing, secrets) = Sharing::split(whole, 2, &[1, 2, 3].into()).unwrap();
    let proof = whole.prove_possession(whole.public_key().as_raw()).unwrap();
    let share =
        |holder, secret| Share::new(sharing.clone(), holder, proof.clone(), secret).unwrap();
    let shares = secrets.into_iter();
    shares
        .map(|(holder, secret)| (holder, Arc::new(share(holder, secret))))
        .collect()
}

impl ThresholdCluster {
    async fn start() -> Self {
        Self::with_splits([&[0]; 3]).await
    }

    /// Gives each node its shares of these splits.
    async fn with_splits(has: [&[usize]; 3]) -> Self {
        let whole = SecretKey::generate(Curve::Bls12_381).unwrap();
        let baker = SecretKey::generate(Curve::Ed25519).unwrap();
        let splits = [split(&whole), split(&whole)];
        let has: BTreeMap<u64, _> = (1..).zip(has).collect();
        let keyring = |node: u64| {
            let shares = has[&node]
                .iter()
                .map(|split| Arc::clone(&splits[*split][&node]));
            let keyring = Keyring::default().with_shares(shares);
            keyring.with_bakers(vec![baker.public_key().clone()])
        };
        let world = World::with_keyrings(3, &Limits::default(), keyring).await;
        // Without authorized keys, as a hacked node would have it.
        world
            .enroll(whole.public_key(), SignatureMode::Deterministic)
            .await;
        Self {
            world,
            whole,
            baker,
            splits,
        }
    }

    fn key(&self) -> PublicKeyHash {
        self.whole.public_key().hash()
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

    async fn ask(&self, node: u64, bytes: Vec<u8>) -> Reply {
        let request = self.request(Some(&self.baker), bytes);
        self.world.ask(node, SignerRequest::Sign(request)).await
    }

    /// Asks a follower for its part, as a hacked leader would.
    async fn request_partial(&self, request: SignRequest) -> Result<Parts, String> {
        let (leader, follower) = (self.world.leader().await, self.world.follower().await);
        let node = &self.world.nodes[&leader];
        let request = PartRequest {
            request,
            entry: node.path.replica().state().applied().unwrap().index,
            splits: [self.splits[0][&leader].sharing().id()].into(),
        };
        node.node
            .cluster
            .parts(follower, request, Duration::from_secs(1))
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
    let threshold = ThresholdCluster::start().await;
    let message = bls_attestation(10, 1);
    for cut in [1, 2, 3] {
        threshold.world.cut(cut);
        let leader = threshold.world.leader().await;
        let made = signature(&threshold.ask(leader, message.clone()).await);
        assert_eq!(made, threshold.whole.sign(&message));
        threshold.world.reconnect(cut);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_signs_only_what_its_state_granted_last() {
    let threshold = ThresholdCluster::start().await;
    let request_partial =
        |bytes| threshold.request_partial(threshold.request(Some(&threshold.baker), bytes));
    for level in [9, 10] {
        signature(&threshold.ask(1, bls_attestation(level, 1)).await);
    }
    assert_eq!(
        request_partial(bls_attestation(10, 1)).await.unwrap().len(),
        1
    );
    for (bytes, why) in [
        (bls_attestation(10, 2), "another message was granted"),
        (bls_attestation(11, 1), "never granted"),
        (bls_attestation(9, 1), "below the high watermark"),
        (drain(), "signs only blocks"),
        (b"Quorate: stop".to_vec(), "magic byte"),
    ] {
        let refused = request_partial(bytes).await.unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
    let (key, generation) = (threshold.key(), 1);
    threshold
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
    let threshold = ThresholdCluster::start().await;
    let granted = bls_attestation(10, 1);
    signature(&threshold.ask(1, granted.clone()).await);
    let unsigned = threshold.request(None, granted.clone());
    assert!(
        threshold
            .request_partial(unsigned.clone())
            .await
            .unwrap_err()
            .contains("no authentication")
    );
    let reply = threshold.world.ask(1, SignerRequest::Sign(unsigned)).await;
    assert_eq!(refusal(&reply), Refusal::NotAuthenticated);

    let attacker = SecretKey::generate(Curve::Ed25519).unwrap();
    let edit = Box::new(Edit {
        authorized_keys: Some(vec![
            attacker.public_key().clone(),
            threshold.baker.public_key().clone(),
        ]),
        ..Edit::default()
    });
    let (key, generation) = (threshold.key(), 1);
    threshold
        .world
        .command(OperatorCommand::Edit {
            key,
            generation,
            edit,
        })
        .await;
    let forged = threshold.request(Some(&attacker), granted);
    assert!(
        threshold
            .request_partial(forged)
            .await
            .unwrap_err()
            .contains("`bakers`")
    );
    let forged = SignerRequest::Sign(threshold.request(Some(&attacker), bls_attestation(11, 1)));
    assert_eq!(
        refusal(&threshold.world.ask(1, forged).await),
        Refusal::NotFromBaker
    );
    // That has not used up the level.
    signature(&threshold.ask(1, bls_attestation(11, 2)).await);
}

#[tokio::test(start_paused = true)]
async fn a_threshold_key_proves_possession_but_refuses_operations() {
    let threshold = ThresholdCluster::start().await;
    assert_eq!(
        refusal(&threshold.ask(1, drain()).await),
        Refusal::SharedKey
    );
    let prove = |bls_pk| {
        let request = ProveRequest {
            key: threshold.key(),
            bls_pk,
            requester: Requester::Operator,
            authorized_only: false,
        };
        threshold.world.ask(2, SignerRequest::Prove(request))
    };
    let proof = threshold
        .whole
        .prove_possession(threshold.whole.public_key().as_raw())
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
    for has in [[&[0, 1][..], &[0], &[1]], [&[1], &[0, 1], &[0, 1]]] {
        let threshold = ThresholdCluster::with_splits(has).await;
        let made = signature(&threshold.ask(1, message.clone()).await);
        assert_eq!(made, threshold.whole.sign(&message));
    }
    let threshold = ThresholdCluster::with_splits([&[0], &[1], &[]]).await;
    let Reply::Failed(failed @ Failed::CannotSign { .. }) = threshold.ask(1, message).await else {
        panic!("one share of each split has signed");
    };
    let text = failed.to_string();
    assert!(
        text.contains("share is of another split") && text.contains("no share"),
        "{text}"
    );
}

/// A node that answers immediately, with this part.
struct ByzantineNode(Parts);

impl KeyHolder for ByzantineNode {
    fn sign(self: Arc<Self>, _: SignerRequest, _: Option<Forwarded>) -> BoxFuture<'static, Reply> {
        std::future::pending().boxed()
    }

    fn key_status(&self, _: &[PublicKeyHash]) -> Vec<KeyStatus> {
        Vec::new()
    }

    fn parts(
        self: Arc<Self>,
        _: u64,
        _: PartRequest,
        _: Instant,
    ) -> BoxFuture<'static, Result<Parts, String>> {
        std::future::ready(Ok(self.0.clone())).boxed()
    }

    fn shares(self: Arc<Self>, _: bool) -> BoxFuture<'static, NodeShares> {
        std::future::pending().boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_partial_signature_is_discarded() {
    let threshold = ThresholdCluster::start().await;
    let (leader, byzantine) = (
        threshold.world.leader().await,
        threshold.world.follower().await,
    );
    let id = threshold.splits[0][&byzantine].sharing().id();
    let no_point = Signature::from_raw(Curve::Bls12_381, &[0xff; 96]).unwrap();
    let wrong = [
        threshold.whole.sign(b"another message"),
        no_point,
        threshold.baker.sign(b""),
    ];
    for (level, part) in (10..).zip(wrong) {
        let cluster = &threshold.world.nodes[&byzantine].node.cluster;
        cluster.set_key_holder(Arc::new(ByzantineNode([(id, part)].into())));
        let message = bls_attestation(level, 1);
        assert_eq!(
            signature(&threshold.ask(leader, message.clone()).await),
            threshold.whole.sign(&message)
        );
    }
}

/// Returns the median time of a signature. Only the network and the disks take time here.
async fn median_latency(world: &World, request: impl Fn(Vec<u8>) -> SignerRequest) -> Duration {
    let leader = world.leader().await;
    let mut times = Vec::new();
    for level in 10..20 {
        let asked = Instant::now();
        signature(&world.ask(leader, request(bls_attestation(level, 1))).await);
        times.push(asked.elapsed());
    }
    times.sort();
    times[5]
}

#[tokio::test(start_paused = true)]
async fn a_threshold_key_adds_one_round_trip() {
    let threshold = ThresholdCluster::start().await;
    let request = |bytes| SignerRequest::Sign(threshold.request(Some(&threshold.baker), bytes));
    let took = median_latency(&threshold.world, request).await;
    let (world, signer) = cluster(3, Curve::Bls12_381).await;
    let whole = median_latency(&world, |bytes| sign_request(&signer.key(), bytes)).await;
    assert_eq!(took, whole * 2);
}
