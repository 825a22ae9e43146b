//! Bodies that are too large, or too small for an operation.

use super::wire::read_response;
use super::*;

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_unread() {
    let server = start_server(|config| {
        config.limits.body_bytes_max = 2_048;
        // Long enough that the test times out if the server waits for the body.
        config.limits.body_time = TEST_TIMEOUT.saturating_mul(2);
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
async fn a_chunked_body_is_limited_in_size_and_time_r44() {
    let server = start_server(|config| {
        config.limits.body_bytes_max = 2_048;
        config.limits.body_time = Duration::from_millis(500);
    })
    .await;
    let key = server.signer.key().hash();
    let head =
        format!("POST /keys/{key} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    let filler = |length| "x".repeat(length);

    // None of these bodies is ever finished.
    for (case, chunks, expected) in [
        ("a huge chunk", format!("fffffff\r\n{}", filler(2_049)), 413),
        ("many chunks", "1\r\nx\r\n".repeat(2_049), 413),
        ("a huge chunk without data", "fffffff\r\n".to_owned(), 408),
        (
            "an overflowing size",
            format!("{}\r\n", "f".repeat(17)),
            400,
        ),
        ("an endless extension", format!("1;{}", filler(17_000)), 400),
        (
            "an endless trailer",
            format!("0\r\nx: {}", filler(17_000)),
            400,
        ),
    ] {
        let mut stream = server.connect().await;
        let request = format!("{head}{chunks}");
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(
            status(&read_response(&mut stream).await),
            expected,
            "{case}"
        );
    }
    assert_eq!(server.signer.signed(), 0);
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
