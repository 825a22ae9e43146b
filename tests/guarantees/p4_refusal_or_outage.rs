//! P4: refusals and outages have different HTTP statuses.

use std::time::Duration;

use client::{Client, ClientError, Endpoint, Options};
use tezos::{ChainId, Curve, Kind, PublicKey, SecretKey};
use tokio::time::Instant;

use crate::support::raw;
use crate::support::world::{
    CHAIN, CURVES, Outcome, World, attestation, level_round, post, quoted,
};

/// The request deadline is 2 s. The rest is a margin for busy machines.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(8);

/// A request that must be refused, and the expected response.
struct Case {
    name: &'static str,
    request: Vec<u8>,
    status: u16,
    /// A part of the expected error message.
    error: &'static str,
}

fn case(name: &'static str, request: Vec<u8>, status: u16, error: &'static str) -> Case {
    Case {
        name,
        request,
        status,
        error,
    }
}

/// Sends each request to every node, because a follower must forward the refusal unchanged (R21).
#[tokio::test]
async fn every_kind_of_bad_request_has_its_status_and_text() {
    let world = World::of(&CURVES).await;
    let tz1 = world.key(Curve::Ed25519);
    let tz4 = world.key(Curve::Bls12_381);
    let valid = attestation(&tz1, level_round(7, 0), 0);
    let table = [
        malformed_requests(&tz1, &valid),
        invalid_messages(&tz1, &tz4, &valid),
        unknown_keys(&valid),
        invalid_routes(&tz1),
    ];

    for case in table.iter().flatten() {
        for id in 1..=3 {
            let response = raw::exchange(world.port(id), &case.request).await;
            assert_eq!(
                response.status, case.status,
                "{} at node {id}: {response:?}",
                case.name
            );

            let error = response.message();
            assert!(
                error.contains(case.error),
                "{} at node {id}: {error}",
                case.name
            );
        }
    }

    // None of this has raised the watermark.
    world.sign_with_retry(&[1], &tz1, &valid).await.signature();
}

fn malformed_requests(key: &PublicKey, valid: &[u8]) -> Vec<Case> {
    let path = format!("/keys/{}", key.hash());
    let body = |text: &str| raw::post(&path, text);
    let digits = hex::encode(valid);
    let chunk_without_length =
        format!("POST {path} HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\nxyz\r\n");

    vec![
        case("no body", body(""), 400, "empty body"),
        case("empty string", body("\"\""), 400, "can't sign empty data"),
        case("not a string", body("17"), 400, "JSON"),
        case("an object", body("{\"bytes\":\"11\"}"), 400, "JSON"),
        case("bare digits", body(&format!("x{digits}")), 400, "JSON"),
        case("no end quote", body(&format!("\"{digits}")), 400, "JSON"),
        case(
            "trailing data",
            body(&format!("\"{digits}\" 1")),
            400,
            "JSON",
        ),
        case(
            "half a byte",
            body(&format!("\"{digits}0\"")),
            400,
            "whole number of bytes",
        ),
        case(
            "invalid hex digit",
            body(&format!("\"{digits}0g\"")),
            400,
            "invalid hexadecimal digit",
        ),
        case("0x", body(&format!("\"0x{digits}\"")), 400, "0x prefix"),
        case(
            "too large",
            body(&format!("\"{}\"", "00".repeat(70_000))),
            413,
            "longer than",
        ),
        case(
            "broken chunk",
            chunk_without_length.into_bytes(),
            400,
            "request body",
        ),
        case(
            "non-numeric version",
            raw::post(&format!("{path}?version=new"), &quoted(valid)),
            400,
            "version",
        ),
        case(
            "repeated parameter",
            raw::post(&format!("{path}?version=3&version=1"), &quoted(valid)),
            400,
            "more than once",
        ),
    ]
}

fn invalid_messages(tz1: &PublicKey, tz4: &PublicKey, valid: &[u8]) -> Vec<Case> {
    let truncated = valid.get(..valid.len() - 1).unwrap().to_vec();
    let longer = [valid, &[0]].concat();
    let with_magic = |magic: u8| [&[magic], valid.get(1..).unwrap()].concat();
    let mut level_overflow = valid.to_vec();
    level_overflow.splice(40..44, [0x80, 0, 0, 0]);
    let bls_vote = attestation(tz4, level_round(7, 0), 0);

    vec![
        case("one byte short", post(tz1, &truncated), 400, ""),
        case("one byte long", post(tz1, &longer), 400, ""),
        case(
            "unknown magic byte",
            post(tz1, &with_magic(0x14)),
            400,
            "0x14",
        ),
        case(
            "Emmy's magic byte",
            post(tz1, &with_magic(0x02)),
            400,
            "0x02",
        ),
        case(
            "an authentication request",
            post(tz1, &with_magic(0x04)),
            400,
            "0x04",
        ),
        case("Michelson data", post(tz1, &with_magic(0x05)), 400, "0x05"),
        case(
            "a vote with the wrong magic byte",
            post(tz1, &with_magic(0x12)),
            400,
            "",
        ),
        case(
            "a level beyond i32",
            post(tz1, &level_overflow),
            400,
            "level",
        ),
        case("a tz1 vote for a tz4 key", post(tz4, valid), 400, ""),
        case("a tz4 vote for a tz1 key", post(tz1, &bls_vote), 400, ""),
        case(
            "BLS in the old scheme",
            raw::post(
                &format!("/keys/{}?version=1", tz4.hash()),
                &quoted(&bls_vote),
            ),
            400,
            "version",
        ),
        case(
            "an operation that the key may not sign",
            post(tz1, &reveal(tz1)),
            403,
            "0x03",
        ),
    ]
}

/// Returns a reveal of the key: magic byte, branch, tag 107, source, fee, counter, gas, storage,
/// public key, and no proof (octez, `operation_repr.ml`).
fn reveal(key: &PublicKey) -> Vec<u8> {
    let mut bytes = vec![0x03];
    bytes.extend([0xb5; 32]);
    bytes.push(107);
    bytes.extend(key.hash().to_bytes());
    bytes.extend([1, 1, 1, 0, 0]);
    bytes.extend(key.as_raw());
    bytes.push(0);
    bytes
}

fn unknown_keys(valid: &[u8]) -> Vec<Case> {
    let unknown = SecretKey::generate(Curve::Ed25519).unwrap();
    let unknown = unknown.public_key();
    vec![
        case(
            "a key that is not enrolled",
            post(unknown, valid),
            404,
            "no keys for the source contract",
        ),
        case(
            "the public key of an unknown address",
            raw::get(&format!("/keys/{}", unknown.hash())),
            404,
            "no keys for the source contract",
        ),
        case(
            "invalid address",
            raw::post("/keys/tz9nonsense", &quoted(valid)),
            400,
            "tz9nonsense",
        ),
    ]
}

fn invalid_routes(key: &PublicKey) -> Vec<Case> {
    let hash = key.hash();
    let method = |method: &str, path: &str| {
        format!("{method} {path} HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n").into_bytes()
    };

    let xml_request = format!(
        "POST /keys/{hash} HTTP/1.1\r\nhost: a\r\ncontent-type: text/xml\r\ncontent-length: 2\r\n\r\n\"\""
    );
    vec![
        case("no such path", raw::get("/mode/rpc"), 404, "no such path"),
        case(
            "key listing is disabled",
            raw::get("/known_keys"),
            403,
            "List known keys request not allowed.",
        ),
        case(
            "proof of possession is disabled",
            raw::get(&format!("/bls_prove_possession/{hash}")),
            403,
            "Request to prove possession is not allowed.",
        ),
        case(
            "another method",
            method("DELETE", &format!("/keys/{hash}")),
            405,
            "use GET or POST",
        ),
        case(
            "a POST to a list",
            method("POST", "/authorized_keys"),
            405,
            "use GET",
        ),
        case(
            "another content type",
            xml_request.into_bytes(),
            415,
            "application/json",
        ),
    ]
}

/// Refusals that depend on the watermarks and the policy of a key.
#[tokio::test]
async fn refusals_name_the_level_and_have_status_409_or_403() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let hash = key.hash().to_string();
    let signed = attestation(&key, level_round(5_000, 2), 0);
    world.sign_with_retry(&[1], &key, &signed).await.signature();

    for (name, message, expected) in [
        (
            "conflict",
            attestation(&key, level_round(5_000, 2), 1),
            "5000",
        ),
        (
            "round below",
            attestation(&key, level_round(5_000, 1), 0),
            "not above high watermark (5000,2)",
        ),
        (
            "level below",
            attestation(&key, level_round(4_999, 9), 0),
            "below high watermark 5000",
        ),
        (
            "a jump",
            attestation(&key, level_round(9_000_000, 0), 0),
            "quorate watermarks raise",
        ),
    ] {
        for id in 1..=3 {
            let error = world
                .sign_with_retry(&[id], &key, &message)
                .await
                .conflict();
            assert!(error.contains(expected), "{name} at node {id}: {error}");
        }
    }

    // Restrict the key to a different chain, which requires a first level.
    let other = ChainId([1, 2, 3, 4]);
    let level_zero = format!("{other}=0");
    let args = ["key", "edit", &hash, "--chain", &level_zero, "--yes"];
    let (succeeded, error) = world.run_command(1, &args).await;
    let option = format!("--chain {other}=LEVEL");
    assert!(!succeeded, "level 0 was accepted: {error}");
    assert!(error.contains(&option), "{error}");

    let listed = format!("{other}=1");
    world
        .quorate(1, &["key", "edit", &hash, "--chain", &listed, "--yes"])
        .await;
    let next = attestation(&key, level_round(5_001, 0), 0);
    for id in 1..=3 {
        let Outcome::Refused(403, error) = world.sign_with_retry(&[id], &key, &next).await else {
            panic!("expected 403, because chain {CHAIN} is no longer allowed");
        };
        assert!(error.contains(&CHAIN.to_string()), "{error}");
    }
}

/// R44. Authorized keys are set for each key, and all nodes check them.
#[tokio::test]
async fn a_key_with_authorized_keys_refuses_other_clients() {
    let mut world = World::of(&[Curve::Ed25519, Curve::P256]).await;
    let key = world.key(Curve::Ed25519);
    let open = world.key(Curve::P256);
    let baker = generate_secret();
    let unknown = generate_secret();
    let args = [
        "key",
        "edit",
        &key.hash().to_string(),
        "--authorized-key",
        &baker.public_key().to_string(),
        "--yes",
    ];
    world.quorate(3, &args).await;

    let next = world.next_level_round();
    let message = attestation(&key, next, 0);
    let listed = format!(
        "{{\"authorized_keys\":[\"{}\"]}}",
        baker.public_key().hash()
    );
    for id in 1..=3 {
        let outcome = world.sign_with_retry(&[id], &key, &message).await;
        std::assert_matches!(&outcome, Outcome::Refused(401, error) if error.contains("missing authentication"));
        let response = raw::exchange(world.port(id), &raw::get("/authorized_keys")).await;
        assert_eq!(response.body.trim(), listed);
    }

    let error = authenticated_client(&world, unknown)
        .sign(&key, &message)
        .await
        .unwrap_err();
    std::assert_matches!(error, ClientError::ErrorResponse { status: 403, .. });

    authenticated_client(&world, baker)
        .sign(&key, &message)
        .await
        .unwrap();

    // The other key still needs no authentication.
    world
        .sign_with_retry(&[1], &open, &attestation(&open, next, 0))
        .await
        .signature();
}

fn generate_secret() -> SecretKey {
    SecretKey::generate(Curve::Secp256k1).unwrap()
}

fn authenticated_client(world: &World, secret: SecretKey) -> Client {
    let urls = world.cluster.nodes().iter().map(|node| node.signer_url());
    let nodes: Vec<Endpoint> = urls.map(|url| url.parse().unwrap()).collect();
    let options = Options {
        authentication: Some(secret),
        ..Options::default()
    };
    Client::new(nodes, options).unwrap()
}

/// R15. Without a quorum, a node signs nothing and returns 502 within the deadline, never 409.
/// Read requests still work.
#[tokio::test]
async fn one_node_alone_signs_nothing_and_returns_502_r19() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let decided = world.next_level_round();
    world
        .sign_with_retry(&[1], &key, &attestation(&key, decided, 0))
        .await
        .signature();

    let requested = world.next_level_round();
    for survivor in 1..=3 {
        world
            .wait_for_watermark(survivor, &key, Kind::Attestation, decided)
            .await;
        for id in (1..=3).filter(|id| *id != survivor) {
            world.kill(id);
        }

        for variant in 0..4 {
            let start = Instant::now();
            let request = post(&key, &attestation(&key, requested, variant));
            let response = raw::exchange(world.port(survivor), &request).await;
            assert_eq!(response.status, 502, "{response:?}");
            assert!(!response.message().is_empty());
            assert!(start.elapsed() < RESPONSE_TIME_MAX, "{:?}", start.elapsed());
        }

        let request = raw::get(&format!("/keys/{}", key.hash()));
        let read = raw::exchange(world.port(survivor), &request).await;
        assert_eq!(read.status, 200, "{read:?}");

        for id in (1..=3).filter(|id| *id != survivor) {
            world.start(id);
        }
        world.ready().await;
    }

    // A failed request may have been committed since. Either way, only one variant can be signed.
    let mut signed = 0;
    for variant in 0..4 {
        let message = attestation(&key, requested, variant);
        match world.sign_with_retry(&[1, 2, 3], &key, &message).await {
            Outcome::Signed(_) => signed += 1,
            outcome => {
                outcome.conflict();
            }
        }
    }
    assert_eq!(signed, 1);
}
