//! Small servers that stand in for an octez-node, for tests that only read its head.

use axum::Router;
use axum::response::Redirect;
use serde_json::{Value, json};
use test_kit::octez_node::MockOctezNode;
use tokio::net::TcpListener;

use crate::support::world::CHAIN;

/// Returns the header of a block at level 500. `date` is its time, in the format of `date -d`.
pub(crate) fn block_header(date: &str) -> Value {
    let mut command = std::process::Command::new("date");
    let output = command.args(["-u", "-d", date, "+%FT%TZ"]).output();
    let timestamp = String::from_utf8(output.unwrap().stdout).unwrap();
    json!({ "chain_id": CHAIN, "level": 500, "proto": 2, "timestamp": timestamp.trim() })
}

/// Starts a server that redirects every request to HTTPS, and returns its URL.
pub(crate) async fn start_https_redirect() -> String {
    serve(Router::new().fallback(Redirect::permanent("https://127.0.0.1:1/a"))).await
}

/// Starts a mock octez-node that only serves this header and sync state. Returns its address.
pub(crate) fn start_octez_node(header: Value, sync_state: &str) -> String {
    let node = MockOctezNode::start(CHAIN, 500);
    node.facts().unstubbed_status = Some(404);
    node.stub("head/header", header);
    node.stub(
        "is_bootstrapped",
        json!({ "bootstrapped": true, "sync_state": sync_state }),
    );
    node.url
}

pub(crate) async fn serve(routes: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, routes).await });
    format!("http://{address}")
}
