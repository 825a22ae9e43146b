//! A minimal HTTP client for sending the malformed and partial requests that libraries won't send.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than any deadline of a node.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The headers, with names in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

impl Response {
    /// Returns the `msg` of an octez error trace, which must have exactly one error.
    pub(crate) fn message(&self) -> String {
        let trace: serde_json::Value = serde_json::from_str(&self.body).unwrap();
        let [error] = trace.as_array().unwrap().as_slice() else {
            panic!("expected exactly one error: {trace}");
        };

        assert_eq!(error.get("kind").unwrap(), "temporary", "{trace}");
        assert_eq!(error.get("id").unwrap(), "failure", "{trace}");
        error.get("msg").unwrap().as_str().unwrap().to_owned()
    }

    /// Returns the signature of a response with status 200.
    pub(crate) fn signature(&self) -> String {
        assert_eq!(self.status, 200, "{self:?}");
        let body: serde_json::Value = serde_json::from_str(&self.body).unwrap();
        body.get("signature").unwrap().as_str().unwrap().to_owned()
    }
}

/// A connection with a request whose response was not read yet.
pub(crate) struct PendingRequest(TcpStream);

/// Opens a connection and writes these bytes.
pub(crate) async fn send(port: u16, bytes: &[u8]) -> PendingRequest {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    PendingRequest(stream)
}

impl PendingRequest {
    /// Writes more of the request.
    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
    }

    /// Reads an interim response, which has no headers. Returns its status line.
    pub(crate) async fn interim_status_line(&mut self) -> String {
        let mut bytes = Vec::new();
        while !bytes.ends_with(b"\r\n\r\n") {
            let read = timeout(PATIENCE, self.0.read_u8()).await;
            bytes.push(read.expect("no interim response within 20 s").unwrap());
        }
        String::from_utf8(bytes).unwrap().trim().to_owned()
    }

    /// Reads the response. Returns `None` if the connection breaks first.
    pub(crate) async fn response(mut self) -> Option<Response> {
        let mut bytes = Vec::new();
        loop {
            if let Some(answer) = parse(&bytes) {
                return Some(answer);
            }

            let mut buffer = [0; 4096];
            let read = timeout(PATIENCE, self.0.read(&mut buffer)).await;
            match read.expect("no response within 20 s") {
                Ok(0) | Err(_) => return None,
                Ok(count) => bytes.extend_from_slice(&buffer[..count]),
            }
        }
    }
}

/// Sends a request and reads the response.
pub(crate) async fn exchange(port: u16, bytes: &[u8]) -> Response {
    let sent = send(port, bytes).await;
    sent.response()
        .await
        .expect("the connection closed without a response")
}

/// Repeats a request until it's signed or refused, as Octez does after a failure.
pub(crate) async fn exchange_until_decided(port: u16, bytes: &[u8]) -> Response {
    let attempt = || async {
        let response = exchange(port, bytes).await;
        if response.status >= 500 {
            return Err(response.body);
        }
        Ok(response)
    };
    test_kit::wait_for("a decision", PATIENCE, attempt)
        .await
        .unwrap()
}

/// Returns an ordinary POST request.
pub(crate) fn post(path: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    )
    .into_bytes()
}

/// Returns an ordinary GET request.
pub(crate) fn get(path: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").into_bytes()
}

/// Parses a response. Returns `None` if it is not complete yet.
fn parse(bytes: &[u8]) -> Option<Response> {
    let text = String::from_utf8(bytes.to_vec()).unwrap();
    let (head, body) = text.split_once("\r\n\r\n")?;

    let mut lines = head.lines();
    let status_line = lines.next()?;
    let headers: BTreeMap<String, String> = lines
        .map(|line| {
            let (name, value) = line.split_once(':').unwrap();
            (name.to_ascii_lowercase(), value.trim().to_owned())
        })
        .collect();

    let length = headers
        .get("content-length")
        .map_or(0, |length| length.parse().unwrap());
    let body = body.get(..length)?.to_owned();
    let status = status_line.split(' ').nth(1)?.parse().unwrap();
    Some(Response {
        status,
        headers,
        body,
    })
}
