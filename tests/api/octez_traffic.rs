//! Replays the exact bytes that Octez clients and load balancers send.
//!
//! A load balancer sends health checks in HTTP/1.0. Before each signature, octez also sends
//! `GET /authorized_keys` on a separate connection. Then it sends the signing request in chunks.

use tezos::{Curve, PublicKey};

use crate::support::raw::{self, Response};
use crate::support::world::{CURVES, World, attestation, quoted};

/// The header that octez sends (`src/lib_rpc_http/media_type.ml`): JSON first, then two binary
/// formats that a signer need not support.
const ACCEPT: &str =
    "accept: application/json;q=1000,application/bson;q=100,application/octet-stream;q=200\r\n";

#[tokio::test]
async fn octez_signer_traffic_of_2020_gets_the_expected_bytes() {
    let mut world = World::of(&CURVES).await;

    for curve in CURVES {
        let key = world.key(curve);
        for id in 1..=3 {
            let port = world.port(id);
            assert_health_check(port).await;
            assert_no_authorized_keys(port).await;

            let level_round = world.next_level_round();
            let message = attestation(&key, level_round, 0);
            let request = chunked_request(port, &key, &message, &[1, 64]);
            let response = raw::exchange(port, &request).await;
            let signature = verified_signature(&key, &message, &response);

            // The load balancer lost the response and retries on another node.
            let other = world.port(id % 3 + 1);
            let request = chunked_request(other, &key, &message, &[7, 1, 1, 30]);
            let retried = raw::exchange(other, &request).await;
            assert_eq!(retried.signature(), signature);
        }
    }
}

/// Sends a health check like HAProxy: HTTP/1.0, `Connection: close`, no host.
async fn assert_health_check(port: u16) {
    let bytes = b"GET /authorized_keys HTTP/1.0\r\nConnection: close\r\n\r\n";
    let response = raw::exchange(port, bytes).await;

    assert_eq!(response.status, 200, "{response:?}");
    assert!(
        !response.headers.contains_key("transfer-encoding"),
        "HTTP/1.0 does not support chunked encoding"
    );
    assert_eq!(response.body.trim(), "{}");
}

async fn assert_no_authorized_keys(port: u16) {
    let request = format!(
        "GET /authorized_keys HTTP/1.1\r\n{ACCEPT}host: 127.0.0.1:{port}\r\nuser-agent: ocaml-cohttp/5.3.1\r\nconnection: close\r\n\r\n"
    );
    let response = raw::exchange(port, request.as_bytes()).await;

    assert_eq!((response.status, response.body.trim()), (200, "{}"));
    assert_eq!(
        response.headers.get("content-type").unwrap(),
        "application/json"
    );
}

/// Builds a signing request with chunks of the given sizes, followed by one for the remainder.
fn chunked_request(port: u16, key: &PublicKey, message: &[u8], sizes: &[usize]) -> Vec<u8> {
    let body = quoted(message);
    let mut rest = body.as_str();
    let mut request = format!(
        "POST /keys/{}?version=3 HTTP/1.1\r\n{ACCEPT}content-type: application/json\r\nhost: 127.0.0.1:{port}\r\ntransfer-encoding: chunked\r\nuser-agent: ocaml-cohttp/5.3.1\r\n\r\n",
        key.hash()
    );

    for size in sizes.iter().copied().chain([usize::MAX]) {
        let (chunk, tail) = rest.split_at(size.min(rest.len()));
        request.push_str(&format!("{:x}\r\n{chunk}\r\n", chunk.len()));
        rest = tail;
    }
    request.push_str("0\r\n\r\n");
    request.into_bytes()
}

fn verified_signature(key: &PublicKey, message: &[u8], response: &Response) -> String {
    let text = response.signature();
    let signature = tezos::Signature::parse(key.curve(), &text).unwrap();
    assert!(key.verify(message, &signature).is_ok());

    assert!(
        response.headers.contains_key("content-length"),
        "Octez requires a Content-Length header"
    );
    assert_eq!(
        response.headers.get("content-type").unwrap(),
        "application/json"
    );
    text
}

/// Other formats that clients are known to send.
#[tokio::test]
async fn every_request_format_gets_the_same_signature() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let level_round = world.next_level_round();
    let message = attestation(&key, level_round, 0);

    let hash = key.hash();
    let body = quoted(&message);
    let length = body.len();
    let upper = body.to_uppercase();
    let requests = [
        format!("POST /keys/{hash} HTTP/1.0\r\ncontent-length: {length}\r\n\r\n{body}"),
        format!("POST /keys/{hash} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{body}"),
        format!(
            "POST /keys/{hash}?version=2 HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{upper}"
        ),
        format!(
            "POST /some/base/path/keys/{hash}?version=0 HTTP/1.1\r\nHOST: a\r\nCONTENT-LENGTH: {length}\r\nContent-Type: application/json; charset=utf-8\r\n\r\n{body}"
        ),
        format!(
            "POST /keys/{hash}?version=3 HTTP/1.1\r\nhost: a\r\nconnection: keep-alive\r\naccept: */*\r\ncontent-length: {}\r\n\r\n {body}\n",
            length + 2
        ),
    ];

    let port = world.port(1);
    let first = raw::exchange(port, &raw::post(&format!("/keys/{hash}"), &body))
        .await
        .signature();
    for request in requests {
        assert_eq!(
            raw::exchange(port, request.as_bytes()).await.signature(),
            first,
            "{request}"
        );
    }
}

/// curl sends this header with larger bodies, and stalls for a second if the server ignores it.
#[tokio::test]
async fn expect_header_is_answered_with_100_continue() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let level_round = world.next_level_round();
    let body = quoted(&attestation(&key, level_round, 0));
    let head = format!(
        "POST /keys/{} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: {}\r\n\r\n",
        key.hash(),
        body.len()
    );

    let mut sent = raw::send(world.port(2), head.as_bytes()).await;
    assert_eq!(sent.interim_status_line().await, "HTTP/1.1 100 Continue");
    sent.write(body.as_bytes()).await;
    assert_eq!(sent.response().await.unwrap().status, 200);
}
