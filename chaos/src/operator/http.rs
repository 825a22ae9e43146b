//! A minimal HTTP client, which keeps CPU usage low enough for many runs in parallel.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// Longer than HAProxy waits for one node.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

/// Sends a POST request, or a GET request if `body` is empty. Returns `None` without a response.
pub(super) fn request(host: Ipv4Addr, port: u16, path: &str, body: &str) -> Option<Response> {
    let stream = TcpStream::connect_timeout(&(host, port).into(), Duration::from_secs(1)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    exchange(stream, path, body)
}

/// Like [`request`], but on an open connection.
pub(super) fn exchange(mut stream: impl Read + Write, path: &str, body: &str) -> Option<Response> {
    let method = if body.is_empty() { "GET" } else { "POST" };
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).ok()?;

    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Response {
        status: head.split(' ').nth(1)?.parse().ok()?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}
