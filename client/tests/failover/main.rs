//! Tests the client against mock servers, so that every fault happens on a real socket.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod listener;

use std::time::Duration;

use client::{Authorized, Client, ClientError, Endpoint, Options};
use tezos::{Curve, SecretKey, Signature, authentication};

use listener::{Behavior, Listener};

const MESSAGE: [u8; 80] = [0x13; 80];

fn secret(curve: Curve) -> SecretKey {
    SecretKey::generate(curve).unwrap()
}

fn client(nodes: &[&Listener]) -> Client {
    client_with(nodes, Options::default())
}

fn client_with(nodes: &[&Listener], options: Options) -> Client {
    let endpoints: Vec<Endpoint> = nodes
        .iter()
        .map(|node| node.url().parse().unwrap())
        .collect();
    Client::new(endpoints, options).unwrap()
}

fn signature_response(secret: &SecretKey) -> Behavior {
    let signature = secret.sign(&MESSAGE);
    Behavior::respond(200, &format!("{{\"signature\":\"{signature}\"}}\n"))
}

fn error_response(status: u16) -> Behavior {
    Behavior::respond(
        status,
        r#"[{"kind":"temporary","id":"failure","msg":"a test error"}]"#,
    )
}

#[tokio::test]
async fn a_high_s_signature_is_normalized() {
    let secret = secret(Curve::P256);
    let high = std::iter::repeat_with(|| test_kit::device::sign_randomly(&secret, &MESSAGE))
        .take(200)
        .find(|signature| signature.clone().normalized() != *signature)
        .unwrap();
    let node = Listener::start(Behavior::respond(
        200,
        &format!("{{\"signature\":\"{high}\"}}"),
    ))
    .await;

    assert_eq!(
        client(&[&node])
            .sign(secret.public_key(), &MESSAGE)
            .await
            .unwrap(),
        high.normalized()
    );
    client(&[&node])
        .sign(secret.public_key(), b"another message")
        .await
        .unwrap_err();
}

#[tokio::test]
async fn every_curve_gets_a_verified_signature() {
    for curve in [
        Curve::Ed25519,
        Curve::Secp256k1,
        Curve::P256,
        Curve::Bls12_381,
    ] {
        let secret = secret(curve);
        let key = secret.public_key().clone();
        let node = Listener::start(signature_response(&secret)).await;
        let signature = client(&[&node]).sign(&key, &MESSAGE).await.unwrap();
        assert_eq!(signature, secret.sign(&MESSAGE));

        let request = node.requests().remove(0);
        let line = format!("POST /keys/{}?version=3 HTTP/1.1", key.hash());
        assert_eq!(request.line(), line);
        assert_eq!(request.body, format!("\"{}\"", "13".repeat(80)));
        assert_eq!(request.header("content-type"), Some("application/json"));
    }
}

#[tokio::test]
async fn the_client_tries_the_next_node_after_a_refused_connection() {
    let secret = secret(Curve::Ed25519);
    let dead = Listener::start(Behavior::RefuseConnections).await;
    let alive = Listener::start(signature_response(&secret)).await;
    let client = client(&[&dead, &alive]);
    client.sign(secret.public_key(), &MESSAGE).await.unwrap();
    assert_eq!(alive.requests().len(), 1);
}

#[tokio::test]
async fn the_client_tries_the_next_node_after_a_broken_connection() {
    let secret = secret(Curve::Ed25519);
    for partial_response in [
        "",
        "HTTP/1.1 200 OK\r\n",
        "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{",
    ] {
        let broken = Listener::start(Behavior::Write(partial_response.to_owned())).await;
        let alive = Listener::start(signature_response(&secret)).await;
        let client = client(&[&broken, &alive]);
        client.sign(secret.public_key(), &MESSAGE).await.unwrap();
        assert_eq!(broken.requests().len(), 1, "after {partial_response:?}");
    }
}

#[tokio::test]
async fn an_unresponsive_node_delays_a_request_by_one_timeout() {
    let secret = secret(Curve::Ed25519);
    let silent = Listener::start(Behavior::Hang).await;
    let alive = Listener::start(signature_response(&secret)).await;
    // Long enough for the healthy node to respond, even on a busy machine.
    let timeout = Duration::from_secs(2);
    let options = Options {
        response_timeout: timeout,
        ..Options::default()
    };
    let client = client_with(&[&silent, &alive], options);

    let started = tokio::time::Instant::now();
    client.sign(secret.public_key(), &MESSAGE).await.unwrap();
    assert!(started.elapsed() >= timeout);
    assert_eq!((silent.requests().len(), alive.requests().len()), (1, 1));
}

#[tokio::test]
async fn the_client_prefers_the_node_that_replied_last() {
    let secret = secret(Curve::Ed25519);
    let leaderless = Listener::start(error_response(502)).await;
    let alive = Listener::start(signature_response(&secret)).await;
    let client = client(&[&leaderless, &alive]);
    client.sign(secret.public_key(), &MESSAGE).await.unwrap();
    client.sign(secret.public_key(), &MESSAGE).await.unwrap();
    assert_eq!(
        (leaderless.requests().len(), alive.requests().len()),
        (1, 2)
    );
}

#[tokio::test]
async fn the_client_tries_no_other_node_after_a_decision() {
    let secret = secret(Curve::Ed25519);
    for status in [400, 401, 403, 404, 409, 413, 500, 503, 504] {
        let first = Listener::start(error_response(status)).await;
        let second = Listener::start(signature_response(&secret)).await;

        let error = client(&[&first, &second])
            .sign(secret.public_key(), &MESSAGE)
            .await
            .unwrap_err();
        let ClientError::ErrorResponse {
            status: seen,
            message,
            ..
        } = error
        else {
            panic!("{status} became {error}");
        };
        assert_eq!((seen, message.as_str()), (status, "a test error"));
        assert_eq!(second.requests().len(), 0, "after {status}");
    }
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let elsewhere = Listener::start(Behavior::respond(200, "{}")).await;
    let redirect = format!(
        "HTTP/1.1 307 Temporary Redirect\r\nlocation: {}/keys\r\ncontent-length: 0\r\n\r\n",
        elsewhere.url()
    );
    let node = Listener::start(Behavior::Write(redirect)).await;

    let error = client(&[&node])
        .sign(secret(Curve::Ed25519).public_key(), &MESSAGE)
        .await
        .unwrap_err();
    std::assert_matches!(error, ClientError::ErrorResponse { status: 307, .. });
    assert_eq!(elsewhere.requests().len(), 0);
}

#[tokio::test]
async fn the_error_names_every_node_that_failed() {
    let secret = secret(Curve::Ed25519);
    let dead = Listener::start(Behavior::RefuseConnections).await;
    let leaderless = Listener::start(error_response(502)).await;

    let error = client(&[&dead, &leaderless])
        .sign(secret.public_key(), &MESSAGE)
        .await
        .unwrap_err();

    let text = error.to_string();
    let ClientError::AllNodesFailed { attempts } = error else {
        panic!("{error}");
    };
    std::assert_matches!(attempts[0], ClientError::NoResponse { .. });
    std::assert_matches!(&attempts[1],
        ClientError::ErrorResponse { status: 502, message, .. } if message == "a test error");
    assert!(
        text.contains(&dead.url()) && text.contains("Connection refused"),
        "{text}"
    );
}

#[tokio::test]
async fn a_signature_by_another_key_is_never_returned() {
    let requested = secret(Curve::Ed25519);
    let node = Listener::start(signature_response(&secret(Curve::Ed25519))).await;

    let error = client(&[&node])
        .sign(requested.public_key(), &MESSAGE)
        .await
        .unwrap_err();
    std::assert_matches!(&error,
            ClientError::InvalidSignature { why, .. } if why.contains("not valid for tz1"));
}

#[tokio::test]
async fn a_malformed_response_is_reported_as_invalid() {
    let secret = secret(Curve::Ed25519);
    for junk in ["", "<html>", "{}", r#"{"signature":"edsigX"}"#] {
        let node = Listener::start(Behavior::respond(200, junk)).await;
        let error = client(&[&node])
            .sign(secret.public_key(), &MESSAGE)
            .await
            .unwrap_err();
        std::assert_matches!(
            error,
            ClientError::InvalidSignature { .. },
            "{junk:?} became {error}"
        );
    }
}

#[tokio::test]
async fn request_authentication_covers_the_key_and_the_message() {
    let baker = secret(Curve::Ed25519);
    let operator = secret(Curve::Secp256k1);
    let operator_key = operator.public_key().clone();
    let node = Listener::start(signature_response(&baker)).await;
    let options = Options {
        authentication: Some(operator),
        ..Options::default()
    };
    let client = client_with(&[&node], options);
    client.sign(baker.public_key(), &MESSAGE).await.unwrap();

    let request = node.requests().remove(0);
    let (_, proof) = request.target().split_once("&authentication=").unwrap();
    let proof = Signature::parse(Curve::Secp256k1, proof).unwrap();
    let bytes = authentication::authentication_message(&baker.public_key().hash(), &MESSAGE);
    assert!(operator_key.verify(&bytes, &proof).is_ok());
}

#[tokio::test]
async fn key_queries_and_proofs_are_parsed_and_verified() {
    let key = secret(Curve::Bls12_381);
    let other = secret(Curve::Bls12_381);
    let public_key = key.public_key().clone();
    let hash = key.public_key().hash();
    let connect_to_mock = async |body: String| {
        let node = Listener::start(Behavior::respond(200, &body)).await;
        (client(&[&node]), node)
    };

    let (client, node) = connect_to_mock(format!("{{\"authorized_keys\":[\"{hash}\"]}}")).await;
    let authorized = client.authorized_keys().await.unwrap();
    assert_eq!(authorized, Authorized::Only(vec![hash]));
    assert_eq!(node.requests()[0].line(), "GET /authorized_keys HTTP/1.1");
    let (client, _node) = connect_to_mock("{}".to_owned()).await;
    assert_eq!(client.authorized_keys().await.unwrap(), Authorized::Anyone);

    let (client, _node) = connect_to_mock(format!("{{\"known_keys\":[\"{hash}\"]}}")).await;
    assert_eq!(client.known_keys().await.unwrap(), [hash]);

    let (client, node) = connect_to_mock(format!("{{\"public_key\":\"{public_key}\"}}")).await;
    assert_eq!(client.public_key(&hash).await.unwrap(), public_key);
    assert_eq!(
        node.requests()[0].line(),
        format!("GET /keys/{hash} HTTP/1.1")
    );
    let wrong = client.public_key(&other.public_key().hash()).await;
    wrong.unwrap_err();

    for proved_key in [None, Some(other.public_key().clone())] {
        let proved = proved_key.as_ref().unwrap_or(&public_key);
        let proof = key.prove_possession(proved.as_raw()).unwrap();
        let (client, _node) =
            connect_to_mock(format!("{{\"bls_prove_possession\":\"{proof}\"}}")).await;
        let found = client.prove_possession(&public_key, proved_key).await;
        assert_eq!(found.unwrap(), proof);
        let wrong = client.prove_possession(other.public_key(), None).await;
        wrong.unwrap_err();
    }
}

#[test]
fn a_client_needs_a_node_and_valid_certificates() {
    assert!(Client::new(vec![], Options::default()).is_err());
    for pem in [
        "",
        "junk",
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    ] {
        let options = Options {
            trusted_certificates: Some(pem.into()),
            ..Options::default()
        };
        let node = "https://127.0.0.1:1".parse().unwrap();
        let error = Client::new(vec![node], options).unwrap_err();
        assert!(
            error.contains("certificates are invalid"),
            "{pem:?}: {error}"
        );
    }
}
