//! Identifying a node whose peer port is dropping connections.

use super::*;
use crate::peers::probe::{call_anonymously, fetch_fingerprint};

#[tokio::test]
async fn a_probe_identifies_a_node_that_briefly_has_too_many_handshakes() {
    let port = start_port().await;

    // These hold all of the slots for our address until their handshakes time out.
    let _idle = port.open_idle_connections(1..2).await;
    port.log.wait_for("too many handshakes").await;

    let address = port.address.to_string();
    let (fingerprint, discovered) = tokio::join!(
        fetch_fingerprint(&address),
        call_anonymously(&address, RequestKind::Announcement, Vec::new())
    );

    let expected = Some(port.nodes[&1].fingerprint());
    assert_eq!(fingerprint, expected);
    assert_eq!(discovered.map(|(key, _response)| key), expected);
}

#[tokio::test]
async fn a_probe_gives_up_on_a_port_that_drops_every_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            drop(listener.accept().await.unwrap());
        }
    });

    let found = timeout(4 * TIMEOUT, fetch_fingerprint(&address)).await;
    assert_eq!(found, Ok(None));
}
