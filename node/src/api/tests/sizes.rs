//! Bodies that are too large, or too small for an operation.

use super::wire::read_response;
use super::*;

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_unread() {
    let server = start_server(|config| {
        config.limits.body_bytes_max = 2_048;
        // Waiting for a body would fail this test.
        // Long enough that the test times out if the server waits for the body.
    })
    .await;
    let long = format!("\"{}\"", "1".repeat(4_000));
    let announced = server.post_request(&long, "Expect: 100-continue\r\n");
    let (head, _unsent) = announced.split_at(announced.len() - long.len());
    let response = server.exchange(head).await;
    assert_eq!(
        status(&response),
        413,
        "without 100 Continue before it: {response}"
    );

    let unsent = server.post_request(&long, "");
    let (head, _unsent) = unsent.split_at(unsent.len() - long.len());
    let mut stream = server.connect().await;
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(status(&read_response(&mut stream).await), 413);

    let response = server.post(&long).await;
    assert_eq!(status(&response), 413);
    assert_eq!(
        message(&response),
        "the request body is longer than 2048 bytes; send one message to sign, or raise \
         `signer.limits.body_bytes_max` in node.toml"
    );

    let chunks = format!("800\r\n{}\r\n", "1".repeat(0x800)).repeat(3);
    let response = server
        .exchange(format!(
            "POST /keys/{} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\n\
             \r\n",
            server.signer.key().hash()
        ))
        .await;
    assert_eq!(status(&response), 413);
    assert_eq!(server.signer.signed(), 0);
}

#[tokio::test]
async fn a_chunk_that_is_too_large_is_refused_unread_r44() {
    let server = start_server(|config| {
        config.limits.body_bytes_max = 2_048;
        config.limits.body_time = TEST_TIMEOUT.saturating_mul(2);
    })
    .await;
    let key = server.signer.key().hash();
    let head =
        format!("POST /keys/{key} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    let text = json_hex(&attestation(10, 1));
    // The data in these chunks is hexadecimal, so it could be mistaken for chunk sizes.
    let pieces = text
        .as_bytes()
        .chunks(8)
        .map(String::from_utf8_lossy)
        .map(|piece| format!("{:x}\r\n{piece}\r\n", piece.len()));
    let good = format!("{head}{}0\r\n\r\n", pieces.collect::<String>());

    let before = [server.post_request(&text, ""), good].concat();

    for chunks in [
        "ffffffffffffffff\r\n",
        "801\r\n\"13",
        "0FFF;name=value\r\n",
        "2\r\n\"1\r\n7ff\r\n",
    ] {
        let mut stream = server.connect().await;
        let requests = format!("{before}{head}{chunks}");
        stream.write_all(requests.as_bytes()).await.unwrap();
        for expected in [200, 200, 413] {
            assert_eq!(
                status(&read_response(&mut stream).await),
                expected,
                "{chunks}"
            );
        }
    }
}

#[tokio::test]
async fn a_connection_test_payload_gets_an_explanation() {
    let server = start_server(|_config| {}).await;
    for bytes in ["\"03\"", "\"0300\"", "\"03deadbeef\""] {
        let response = server.post(bytes).await;
        assert_eq!(status(&response), 403, "{response}");
        assert!(message(&response).starts_with("the connection to Quorate works"));
    }
    assert_eq!(server.signer.signed(), 0);
}
