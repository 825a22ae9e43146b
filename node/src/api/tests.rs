//! Tests the signer API of a one-node cluster with the raw bytes that Octez, Taquito and load
//! balancers send.

mod invalid_requests;
mod sizes;
mod wire;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rules::NodeId;
use rules::command::OperatorCommand;
use rules::state::SignatureMode;
use tezos::{Curve, PublicKey, SecretKey, Signature};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;
use crate::config::{Config, SignerApi};
use crate::http::{serve, tls::Certificate};
use crate::records::Records;
use crate::sign::tests::attestation;
use crate::sign::tests::signer::TestSigner;
use crate::sign::tests::world::{World, enrollment};

/// A running node with one key.
struct TestServer {
    world: World,
    signer: TestSigner,
    address: SocketAddr,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

fn config(change: impl FnOnce(&mut SignerApi)) -> SignerApi {
    let text = "data_dir = \"unused\"\npeers.address = \"127.0.0.1:7101\"\n";
    let mut config = Config::parse(text, std::path::Path::new("node.toml"))
        .unwrap()
        .signer;
    change(&mut config);
    config
}

async fn start_server(change: impl FnOnce(&mut SignerApi)) -> TestServer {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let config = config(change);
    let world = World::start_with(1, &config.limits, |_node| vec![signer.shared()]).await;
    world
        .enroll(&signer.key(), SignatureMode::Deterministic)
        .await;

    let node = &world.nodes[&NodeId(1)];
    let service = SignerService::new(
        Arc::clone(&node.path),
        config.clone(),
        Arc::clone(&node.metrics),
        Records::default(),
    );

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = watch::channel(false);
    let certificate = config
        .tls
        .as_ref()
        .map(|files| Arc::new(Certificate::open(files).unwrap()));
    let acceptor = certificate.map(|certificate| certificate.acceptor().unwrap());
    let task = tokio::spawn(serve(listener, acceptor, config.limits, service, stopped));
    TestServer {
        world,
        signer,
        address,
        stop,
        task,
    }
}

impl TestServer {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends bytes on a new connection, and reads until the node closes it.
    async fn exchange(&self, request: impl AsRef<[u8]>) -> String {
        let mut stream = self.connect().await;
        stream.write_all(request.as_ref()).await.unwrap();
        read_until_closed(&mut stream).await
    }

    async fn get(&self, path: &str) -> String {
        self.exchange(format!("GET {path} HTTP/1.0\r\n\r\n")).await
    }

    /// Sends `POST /keys/<pkh>` with this body.
    async fn post(&self, body: &str) -> String {
        self.exchange(self.post_request(body, "Connection: close\r\n"))
            .await
    }

    fn post_request(&self, body: &str, headers: &str) -> String {
        format!(
            "POST /keys/{}?version=3 HTTP/1.1\r\nHost: signer\r\nContent-Type: application/json\r\n\
             {headers}Content-Length: {}\r\n\r\n{body}",
            self.signer.key().hash(),
            body.len()
        )
    }
}

async fn read_until_closed(stream: &mut TcpStream) -> String {
    let mut response = Vec::new();
    timeout(TEST_TIMEOUT, stream.read_to_end(&mut response))
        .await
        .expect("the node closes")
        .unwrap();
    String::from_utf8(response).unwrap()
}

fn status(response: &str) -> u16 {
    response
        .split(' ')
        .nth(1)
        .unwrap_or_else(|| panic!("no answer: {response:?}"))
        .parse()
        .unwrap()
}

fn body(response: &str) -> &str {
    response.split_once("\r\n\r\n").unwrap().1
}

fn message(response: &str) -> String {
    let trace: serde_json::Value = serde_json::from_str(body(response)).unwrap();
    trace[0]["msg"].as_str().unwrap().to_owned()
}

fn json_hex(bytes: &[u8]) -> String {
    format!("\"{}\"", hex::encode(bytes))
}

#[tokio::test]
async fn key_routes_work_under_any_base_path() {
    let server = start_server(|_config| {}).await;
    let key = server.signer.key();
    for base in ["", "/path/to/service", "//odd"] {
        let response = server.get(&format!("{base}/keys/{}", key.hash())).await;
        assert_eq!(body(&response), format!("{{\"public_key\":\"{key}\"}}\n"));
        assert!(
            response.contains("\r\ncontent-type: application/json\r\n"),
            "{response}"
        );
        let response = server.get(&format!("{base}/authorized_keys")).await;
        assert_eq!(body(&response), "{}\n");
    }

    let unknown = TestSigner::deterministic(Curve::P256).key().hash();
    let response = server.get(&format!("/keys/{unknown}")).await;
    assert_eq!(status(&response), 404);
    let expected = format!("no keys for the source contract {unknown}");
    assert!(message(&response).starts_with(&expected), "{response}");
}

#[tokio::test]
async fn key_list_and_proofs_of_possession_are_off_by_default() {
    let off = start_server(|_config| {}).await;
    let key = off.signer.key().hash();
    let response = off.get("/known_keys").await;
    assert_eq!(status(&response), 403);
    assert_eq!(
        message(&response),
        "List known keys request not allowed. Set `allow_list_known_keys = true` under `[signer]` \
         in node.toml to allow it"
    );

    let response = off.get(&format!("/bls_prove_possession/{key}")).await;
    assert_eq!(status(&response), 403);
    assert_eq!(
        message(&response),
        "Request to prove possession is not allowed. Set `allow_to_prove_possession = true` under \
         `[signer]` in node.toml to allow it"
    );

    let on = start_server(|config| {
        config.allow_list_known_keys = true;
        config.allow_to_prove_possession = true;
    })
    .await;
    let bls = TestSigner::deterministic(Curve::Bls12_381).key();
    on.world.enroll(&bls, SignatureMode::Deterministic).await;
    let mut keys = [on.signer.key().hash(), bls.hash()].map(|key| key.to_string());
    keys.sort();
    let response = on.get("/known_keys").await;
    assert_eq!(
        body(&response),
        format!("{{\"known_keys\":[\"{}\",\"{}\"]}}\n", keys[0], keys[1])
    );

    let response = on
        .get(&format!("/bls_prove_possession/{}", on.signer.key().hash()))
        .await;
    assert_eq!(
        status(&response),
        403,
        "only tz4 keys have proofs: {response}"
    );
    let response = on
        .get(&format!("/bls_prove_possession/{}", bls.hash()))
        .await;
    assert_eq!(
        status(&response),
        500,
        "this node doesn't hold the secret key: {response}"
    );
}

#[tokio::test]
async fn a_client_is_told_how_to_obtain_a_registration_proof() {
    let server = start_server(|config| config.allow_to_prove_possession = true).await;
    let key = server.signer.key().hash();

    let request = server
        .post_request(r#"{"purpose":"consensus"}"#, "Connection: close\r\n")
        .replace("/keys/", "/key_proof/");
    let response = server.exchange(request).await;

    assert_eq!(status(&response), 403);
    let command = format!("quorate key prove-possession {key} --baker");
    assert!(message(&response).contains(&command), "{response}");
    assert_eq!(server.signer.signed(), 0);
}

#[tokio::test]
async fn a_proof_of_possession_needs_an_authorized_signature() {
    let server = start_server(|config| config.allow_to_prove_possession = true).await;
    let [key, other, unknown] = [(); 3].map(|()| TestSigner::deterministic(Curve::Bls12_381).key());
    let client = SecretKey::generate(Curve::Ed25519).unwrap();
    for key in [&key, &other] {
        let mut enrollment = enrollment(key, SignatureMode::Deterministic);
        enrollment.policy.authorized_keys = vec![client.public_key().clone()];
        let command = OperatorCommand::Enroll(Box::new(enrollment));
        server.world.command(command).await;
    }
    let sign = |key: &PublicKey, bls_pk| {
        let signed = tezos::authentication::possession_authentication_message(&key.hash(), bls_pk);
        client.sign(&signed)
    };
    let signing = client.sign(&tezos::authentication::authentication_message(
        &key.hash(),
        other.as_raw(),
    ));

    let chosen = format!("bls_pk={other}&");
    let missing = "missing authentication signature field";
    let invalid = "invalid authentication signature";
    for (key, query, code, text) in [
        (&key, String::new(), 401, missing),
        (&key, format!("bls_pk={other}"), 401, missing),
        // Allowed, but this node has no secret key.
        (&key, auth("", &sign(&key, None)), 500, ""),
        // Authenticated, but a baking key proves only itself.
        (
            &key,
            auth(&chosen, &sign(&key, Some(&other))),
            403,
            "Request to prove possession",
        ),
        // Replayed for another key, without or with another `bls_pk`, and from a signing request.
        (&other, auth("", &sign(&key, None)), 403, invalid),
        (&key, auth("", &sign(&key, Some(&other))), 403, invalid),
        (&key, auth(&chosen, &sign(&key, None)), 403, invalid),
        (&key, auth(&chosen, &signing), 403, invalid),
        (&unknown, auth("", &sign(&unknown, None)), 404, "no keys"),
    ] {
        let path = format!("/bls_prove_possession/{}?{query}", key.hash());
        let response = server.get(&path).await;
        assert_eq!(status(&response), code, "{path}: {response}");
        assert!(message(&response).starts_with(text), "{path}: {response}");
    }
}

fn auth(before: &str, signature: &Signature) -> String {
    format!("{before}authentication={signature}")
}

#[tokio::test]
async fn authorized_keys_lists_the_clients_of_all_enabled_keys() {
    let server = start_server(|_config| {}).await;
    let client = SecretKey::generate(Curve::P256)
        .unwrap()
        .public_key()
        .clone();
    let other = TestSigner::deterministic(Curve::Ed25519).key();
    let mut authenticated = enrollment(&other, SignatureMode::Deterministic);
    authenticated.policy.authorized_keys = vec![client.clone()];
    server
        .world
        .command(OperatorCommand::Enroll(Box::new(authenticated)))
        .await;

    let response = server.get("/authorized_keys").await;
    assert_eq!(
        body(&response),
        format!("{{\"authorized_keys\":[\"{}\"]}}\n", client.hash())
    );

    let disable = OperatorCommand::Disable {
        key: other.hash(),
        generation: 1,
    };
    server.world.command(disable).await;
    assert_eq!(body(&server.get("/authorized_keys").await), "{}\n");
}

#[tokio::test]
async fn a_conflicting_message_is_refused_with_octez_wording() {
    let server = start_server(|_config| {}).await;
    let response = server.post(&json_hex(&attestation(10, 1))).await;
    assert_eq!(status(&response), 200, "{response}");
    let signed: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
    let signature = signed["signature"].as_str().unwrap().parse().unwrap();
    server
        .signer
        .key()
        .verify(&attestation(10, 1), &signature)
        .unwrap();

    let upper = json_hex(&attestation(10, 1)).to_uppercase();
    assert_eq!(
        body(&server.post(&upper).await),
        body(&response),
        "digits of either case"
    );

    let conflict = server.post(&json_hex(&attestation(10, 2))).await;
    assert_eq!(status(&conflict), 409);
    let expected = "attestation level 10 and round 0 already signed with different data";
    assert!(message(&conflict).starts_with(expected), "{conflict}");

    let below = server.post(&json_hex(&attestation(9, 1))).await;
    assert!(
        message(&below).starts_with("attestation level 9 below high watermark 10"),
        "{below}"
    );
    assert_eq!(
        server.signer.signed(),
        2,
        "the retry should be signed again"
    );
}
