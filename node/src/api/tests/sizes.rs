//! Bodies that are too large, or too small for an operation.

use super::wire::one_answer;
use super::*;

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_unread() {
    let served = served(|config| {
        config.limits.body_bytes_max = 2_048;
        // Waiting for a body would fail this test.
        config.limits.body_time = PATIENCE.saturating_mul(2);
    })
    .await;
    let long = format!("\"{}\"", "1".repeat(4_000));
    let announced = served.posted(&long, "Expect: 100-continue\r\n");
    let (head, _unsent) = announced.split_at(announced.len() - long.len());
    let answer = served.exchange(head).await;
    assert_eq!(
        status(&answer),
        413,
        "without 100 Continue before it: {answer}"
    );

    let unsent = served.posted(&long, "");
    let (head, _unsent) = unsent.split_at(unsent.len() - long.len());
    let mut stream = served.connect().await;
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(status(&one_answer(&mut stream).await), 413);

    let answer = served.post(&long).await;
    assert_eq!(status(&answer), 413);
    assert_eq!(
        message(&answer),
        "the request body is longer than 2048 bytes; send one message to sign, or raise \
         `signer.limits.body_bytes_max` in node.toml"
    );

    let chunks = format!("800\r\n{}\r\n", "1".repeat(0x800)).repeat(3);
    let answer = served
        .exchange(format!(
            "POST /keys/{} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\n\r\n",
            served.signer.key().hash()
        ))
        .await;
    assert_eq!(status(&answer), 413);
    assert_eq!(served.signer.signed(), 0);
}

#[tokio::test]
async fn a_chunk_that_is_too_large_is_refused_unread_r44() {
    let served = served(|config| {
        config.limits.body_bytes_max = 2_048;
        config.limits.body_time = PATIENCE.saturating_mul(2);
    })
    .await;
    let key = served.signer.key().hash();
    let head =
        format!("POST /keys/{key} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    let text = hex_of(&attestation(10, 1));
    // Its pieces look like sizes.
    let pieces = text.as_bytes().chunks(8).map(String::from_utf8_lossy);
    let pieces = pieces.map(|piece| format!("{:x}\r\n{piece}\r\n", piece.len()));
    let good = format!("{head}{}0\r\n\r\n", pieces.collect::<String>());
    let before = [served.posted(&text, ""), good].concat();
    for chunks in [
        "ffffffffffffffff\r\n",
        "801\r\n\"13",
        "0FFF;name=value\r\n",
        "2\r\n\"1\r\n7ff\r\n",
    ] {
        let mut stream = served.connect().await;
        let requests = format!("{before}{head}{chunks}");
        stream.write_all(requests.as_bytes()).await.unwrap();
        for expected in [200, 200, 413] {
            assert_eq!(status(&one_answer(&mut stream).await), expected, "{chunks}");
        }
    }
}

#[tokio::test]
async fn the_test_bytes_of_octez_get_an_explanation() {
    let served = served(|_config| {}).await;
    for bytes in ["\"03\"", "\"0300\"", "\"03deadbeef\""] {
        let answer = served.post(bytes).await;
        assert_eq!(status(&answer), 403, "{answer}");
        assert!(message(&answer).starts_with("the connection to Quorate works"));
    }
    assert_eq!(served.signer.signed(), 0);
}
