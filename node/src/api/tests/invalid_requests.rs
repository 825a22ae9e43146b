//! Invalid requests of every kind, with their status and error message. Where octez-signer has a
//! message for the same error, ours starts with it. None of these requests changes a watermark.

use rules::NodeId;

use super::*;

/// A raw request, the expected status and the expected start of the error message.
type Case = (String, u16, &'static str);

const JSON: &str = "Content-Type: application/json\r\n";

#[tokio::test]
async fn each_invalid_request_gets_a_clear_error_r44() {
    let server = start_server(|_config| {}).await;
    let path = format!("/keys/{}", server.signer.key().hash());
    let good = json_hex(&attestation(10, 1));
    let metrics = server.world.nodes[&NodeId(1)]
        .metrics
        .encode_text()
        .unwrap();

    for (request, code, text) in
        [invalid_heads(&path, &good), invalid_bodies(&path, &good)].concat()
    {
        let response = server.exchange(&request).await;
        assert_eq!(status(&response), code, "{request}\n{response}");
        let series = format!("quorate_http_responses_total{{status=\"{code}\"}} 0\n");
        assert!(
            metrics.contains(&series),
            "{series} before the first answer"
        );
        assert!(
            message(&response).starts_with(text),
            "{request}\n{response}"
        );
    }

    assert_eq!(server.signer.signed(), 0);
    let state = server.world.nodes[&NodeId(1)].path.replica().state();
    assert!(state.keys.values().all(|key| key.watermarks.is_empty()));
}

/// Errors that do not depend on the body.
fn invalid_heads(path: &str, good: &str) -> Vec<Case> {
    let row = |target: &str, headers: &str, code, text| (post(target, headers, good), code, text);
    let not_json = "the content type of the request is not JSON; send the header `Content-Type: \
        application/json` (with curl: -H 'Content-Type: application/json')";
    let query = |query: &str, text| row(&format!("{path}?{query}"), JSON, 400, text);
    vec![
        row("/sign", JSON, 404, "no such path; use /keys/tz..., "),
        row("/keys", JSON, 404, "no such path; use /keys/tz..., "),
        row(
            "/keys/tz1nonsense",
            JSON,
            400,
            "Failed to parsed an argument in path. After \"keys\", the value \"tz1nonsense\" is \
             not acceptable for type \"pkh\"",
        ),
        query(
            "version=new",
            "Failed to parse the query string: version \"new\" is not a number",
        ),
        query(
            "version=3&version=3",
            "Failed to parse the query string: parameter \"version\" appears more than once",
        ),
        query(
            "authentication=",
            "Failed to parse the query string: parameter \"authentication\" is empty",
        ),
        row(path, "Content-Type: text/plain\r\n", 415, not_json),
        row(path, "Content-Type: application/bson\r\n", 415, not_json),
        // A web page can send these without permission.
        row(path, "Origin: https://example.org\r\n", 415, not_json),
        // The default of `curl -d`.
        row(
            path,
            "Content-Type: application/x-www-form-urlencoded\r\n",
            415,
            not_json,
        ),
        row(
            path,
            "Accept: text/html\r\n",
            406,
            "this signer only responds with JSON",
        ),
    ]
}

/// Errors in the body and in its message.
fn invalid_bodies(path: &str, good: &str) -> Vec<Case> {
    let twice = format!("{good}{good}");
    let unfinished = good.trim_end_matches('"');
    [
        (
            "",
            "Failed to parse the request body: expected one JSON string",
        ),
        (
            "\"\"",
            "Failed to parse the request body: can't sign empty data",
        ),
        (
            "\"abc\"",
            "Failed to parse the request body: 3 hexadecimal digits",
        ),
        (
            "\"zz\"",
            "Failed to parse the request body: invalid hexadecimal digit at position 0",
        ),
        (
            "\"0x11\"",
            "Failed to parse the request body: remove the 0x prefix from the hexadecimal string",
        ),
        (
            "{\"data\":1}",
            "Failed to parse the request body: expected one JSON string",
        ),
        (
            &twice,
            "Failed to parse the request body: expected one JSON string",
        ),
        (
            unfinished,
            "Failed to parse the request body: expected one JSON string",
        ),
        // Valid hexadecimal digits, but no message.
        ("\"05\"", "magic byte 0x05 not allowed"),
        ("\"04\"", "magic byte 0x04 not allowed"),
        ("\"ff\"", "magic byte 0xFF not allowed"),
    ]
    .map(|(body, text)| (post(path, JSON, body), 400, text))
    .to_vec()
}

fn post(target: &str, headers: &str, body: &str) -> String {
    format!(
        "POST {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}Content-Length: \
         {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn an_unsupported_method_gets_an_allow_header() {
    let server = start_server(|config| config.allow_list_known_keys = true).await;
    let key = server.signer.key().hash();
    for (target, allowed) in [
        (format!("/keys/{key}"), "GET, POST"),
        ("/authorized_keys".to_owned(), "GET"),
        ("/known_keys".to_owned(), "GET"),
        (format!("/bls_prove_possession/{key}"), "GET"),
    ] {
        for method in ["PUT", "DELETE", "PATCH", "OPTIONS", "BREW"] {
            let request =
                format!("{method} {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
            let response = server.exchange(request).await;
            assert_eq!(status(&response), 405, "{response}");
            assert!(
                response.contains(&format!("\r\nallow: {allowed}\r\n")),
                "{response}"
            );
            let expected = format!("method not allowed; use {}", allowed.replace(", ", " or "));
            assert_eq!(message(&response), expected);
        }

        let response = server
            .exchange(format!("HEAD {target} HTTP/1.0\r\n\r\n"))
            .await;
        assert_eq!(status(&response), 501, "as octez-signer: {response}");
        if allowed == "GET" {
            let request = format!(
                "POST {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 4\r\n\
                 \r\n\"11\""
            );
            assert_eq!(status(&server.exchange(request).await), 405);
        }
    }
}

#[tokio::test]
async fn invalid_http_gets_an_error() {
    let server = start_server(|_config| {}).await;
    let key = server.signer.key().hash();
    let good = json_hex(&attestation(10, 1));
    for request in [
        "hello\r\n\r\n".to_owned(),
        "GET /authorized_keys\r\n\r\n".to_owned(),
        "GET /authorized_keys HTTP/9.9\r\n\r\n".to_owned(),
        "GET /authorized_keys HTTP/1.1\r\nno colon\r\n\r\n".to_owned(),
        format!("POST /keys/{key} HTTP/1.1\r\nContent-Length: x\r\n\r\n{good}"),
        format!(
            "POST /keys/{key} HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n{good}"
        ),
        format!("POST /keys/{key} HTTP/1.1\r\nTransfer-Encoding: gzip\r\n\r\n{good}"),
        format!(
            "POST /keys/{key} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n{good}\r\n0\r\n\
             \r\n"
        ),
    ] {
        let response = server.exchange(&request).await;
        assert_eq!(status(&response), 400, "{request}\n{response}");
    }
    assert_eq!(server.signer.signed(), 0);
}

#[tokio::test]
async fn plain_http_may_require_authorized_keys() {
    let server = start_server(|config| {
        config.allow_plain_http = crate::config::PlainHttp::AuthorizedKeysOnly
    })
    .await;
    let response = server.post(&json_hex(&attestation(10, 1))).await;
    assert_eq!(status(&response), 403);
    assert!(
        message(&response).contains("has no authorized keys"),
        "{response}"
    );
}
