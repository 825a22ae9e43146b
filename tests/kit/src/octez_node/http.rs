//! The mock's HTTP server. It uses plain threads, so it works with or without an async runtime.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use super::{Fault, MockOctezNode};

/// The typical size of a real node's status line and response headers.
const RESPONSE_HEAD_BYTES: usize = 120;

/// Frees the thread if a client loses its network link in the middle of a request.
const READ_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) fn serve(node: &MockOctezNode, listener: &TcpListener) {
    thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            // I/O errors are expected, because tests kill the clients.
            scope.spawn(move || serve_connection(node, &stream).ok());
        }
    });
}

fn serve_connection(node: &MockOctezNode, mut stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let keep_alive = node.facts().keep_alive;
    let connection = if keep_alive { "keep-alive" } else { "close" };

    let mut reader = BufReader::new(stream);
    while !reader.fill_buf()?.is_empty() {
        // Quorate only sends GET requests, so there is no body to read.
        let lines = (&mut reader)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let request = lines.collect::<Vec<_>>().join("\r\n") + "\r\n\r\n";
        let (status, body) = respond(node, &request);

        while node.facts().fault == Fault::Hangs {
            thread::sleep(Duration::from_millis(20));
        }

        let length = body.len();
        let response = format!(
            "HTTP/1.1 {status} \r\nconnection: {connection}\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(response.as_bytes())?;
        if !keep_alive {
            break;
        }
    }
    Ok(())
}

/// Returns the status and body of the response, and records the traffic.
fn respond(node: &MockOctezNode, request: &str) -> (u16, String) {
    let target = request.split(' ').nth(1).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut facts = node.facts();
    let (status, body) = facts.answer(path, query);

    let last_segment = path.rsplit('/').next().unwrap_or_default();
    let (requests, bytes) = facts.traffic.entry(last_segment.to_owned()).or_default();
    *requests += 1;
    *bytes += u64::try_from(request.len() + RESPONSE_HEAD_BYTES + body.len()).unwrap();
    (status, body)
}
