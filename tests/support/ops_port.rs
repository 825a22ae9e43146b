//! Waits for a node's ops port to show something.

use test_kit::wait_for;

use crate::support::raw;
use crate::support::world::{PATIENCE, World};

/// Waits until a node's metrics contain exactly this line.
pub(crate) async fn wait_for_metric(world: &World, id: u64, line: &str) {
    wait_for(line, PATIENCE, || async {
        let response = raw::exchange(world.node(id).ports().ops, &raw::get("/metrics")).await;
        if response.body.lines().any(|metric| metric == line) {
            Ok(())
        } else {
            Err(format!("node {id}"))
        }
    })
    .await
    .unwrap();
}

/// Waits until the page at `path` on a node's ops port contains `text`, and returns the page.
pub(crate) async fn wait_for_page(world: &World, id: u64, path: &str, text: &str) -> String {
    let poll = || async {
        let body = raw::exchange(world.node(id).ports().ops, &raw::get(path))
            .await
            .body;
        if body.contains(text) {
            Ok(body)
        } else {
            Err(body)
        }
    };
    wait_for(text, PATIENCE, poll).await.unwrap()
}
