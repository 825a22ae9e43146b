//! A small HTTP client. Many runs share the cores, so it must cost next to nothing.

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

/// Sends a POST request, or a GET request if the body is empty. Returns `None` if nothing answers.
pub(super) fn request(host: Ipv4Addr, port: u16, path: &str, body: &str) -> Option<Response> {
    let stream = TcpStream::connect_timeout(&(host, port).into(), Duration::from_secs(1)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    exchange(stream, path, body)
}

/// The same on an open connection.
pub(super) fn exchange(mut stream: impl Read + Write, path: &str, body: &str) -> Option<Response> {
    let (method, length) = (if body.is_empty() { "GET" } else { "POST" }, body.len());
    let mut text = format!(
        "{method} {path} HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).ok()?;
    text.clear();
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Response {
        status: head.split(' ').nth(1)?.parse().ok()?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}
