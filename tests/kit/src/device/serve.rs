//! The mock signer's HTTP and binary socket protocols. They deliberately share no code with the
//! client that they test.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::json;
use tezos::{PublicKeyHash, SecretKey};

use super::{Device, DeviceFault, Model, Refusal};

// Request tags in octez-signer's socket protocol.
const SIGN: u8 = 0;
const PUBLIC_KEY: u8 = 1;
const AUTHORIZED_KEYS: u8 = 2;
const NONCE_HASH: u8 = 4;

impl Device {
    /// Starts a mock at `http://IP:PORT`, `tcp://IP:PORT` or `unix:PATH`. Port 0 picks a free port.
    pub fn start(model: Model, address: &str, keys: Arc<[SecretKey]>) -> Arc<Self> {
        let new = |address| {
            Arc::new(Self {
                address,
                model,
                keys,
                state: Mutex::default(),
                working: Mutex::default(),
            })
        };

        if let Some(path) = address.strip_prefix("unix:") {
            let listener = UnixListener::bind(path).unwrap();
            return new(address.to_owned()).accept(move || listener.accept().unwrap().0);
        }

        let (scheme, socket) = address.split_once("://").unwrap();
        let listener = TcpListener::bind(socket).unwrap();
        new(format!("{scheme}://{}", listener.local_addr().unwrap()))
            .accept(move || listener.accept().unwrap().0)
    }

    fn accept<S: Read + Write + Send + 'static>(
        self: Arc<Self>,
        next: impl Fn() -> S + Send + 'static,
    ) -> Arc<Self> {
        let device = Arc::clone(&self);
        thread::spawn(move || {
            loop {
                let stream = next();
                if device.has(DeviceFault::Off) {
                    continue;
                }

                let device = Arc::clone(&device);
                thread::spawn(move || device.serve(stream));
            }
        });
        self
    }

    /// Handles one request. Returns `None` if the connection is closed early.
    fn serve(&self, mut stream: impl Read + Write) -> Option<()> {
        let mut response = if self.address.starts_with("http") {
            self.http(&mut stream)?
        } else {
            self.socket(&mut stream)?
        };

        if self.has(DeviceFault::EndlessAnswer) {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
            loop {
                stream.write_all(&[b' '; 4096]).ok()?;
            }
        }
        if self.has(DeviceFault::CutAnswer) {
            response.truncate(response.len() / 2);
        }
        stream.write_all(&response).ok()
    }

    fn http(&self, stream: impl Read) -> Option<Vec<u8>> {
        let mut stream = BufReader::new(stream);
        let head = Vec::from_iter(
            (&mut stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty()),
        );
        let length = head.iter().find_map(|line| {
            line.to_lowercase()
                .strip_prefix("content-length: ")?
                .parse()
                .ok()
        });
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body).ok()?;

        let (method, rest) = head.first()?.split_once(" /keys/")?;
        let key = rest.split(['?', ' ']).next()?.parse().ok()?;
        let response = match method {
            "GET" => self
                .key(key)
                .map(|key| json!({ "public_key": key.public_key() })),
            _ => {
                let bytes = hex::decode(serde_json::from_slice::<String>(&body).ok()?).ok()?;
                self.sign(key, &bytes)
                    .map(|signature| json!({ "signature": signature }))
            }
        };

        let (status, body) = match response {
            Ok(body) => (200, body.to_string()),
            Err((status, text)) => (status, self.http_error_body(text)),
        };
        let length = body.len();
        let response = format!(
            "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        Some(response.into_bytes())
    }

    fn http_error_body(&self, text: &str) -> String {
        match self.model {
            Model::Tezsign => json!({ "error": text }).to_string(),
            Model::Tacoinfra => format!("<!doctype html>\n<h1>Error</h1>\n<p>{text}</p>"),
            Model::OctezSigner
            | Model::Ledger
            | Model::Russignol
            | Model::Signatory
            | Model::SignatoryDynamodb => {
                json!([{ "id": "failure", "kind": "temporary", "msg": text }]).to_string()
            }
        }
    }

    fn socket(&self, mut stream: impl Read) -> Option<Vec<u8>> {
        let mut length = [0; 2];
        stream.read_exact(&mut length).ok()?;
        let mut request = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut request).ok()?;
        if self.hangs_up_on(&request) {
            return None;
        }

        let response = match self.execute(&request) {
            Some(Ok(value)) => [&[0], &*value].concat(),
            Some(Err((_, text))) => socket_error(text),
            None => socket_error("decoding error"),
        };
        Some(
            [
                &u16::try_from(response.len()).ok()?.to_be_bytes(),
                &*response,
            ]
            .concat(),
        )
    }

    /// octez-signer doesn't send an error when it is asked for a public key that it doesn't have.
    fn hangs_up_on(&self, request: &[u8]) -> bool {
        let [PUBLIC_KEY, hash @ ..] = request else {
            return false;
        };
        let is_known = self
            .keys
            .iter()
            .any(|key| key.public_key().hash().to_bytes() == hash);
        !is_known && matches!(self.model, Model::OctezSigner | Model::Ledger)
    }

    /// Executes a socket request, or returns `None` if it is malformed.
    fn execute(&self, request: &[u8]) -> Option<Result<Vec<u8>, Refusal>> {
        if request == [AUTHORIZED_KEYS] {
            // No authentication is required.
            return Some(Ok(vec![0]));
        }

        // In a signing request, a tz4 key is wrapped in an extra tag and a version byte.
        let (tag, rest) = request.split_first()?;
        let has_version = request.starts_with(&[SIGN, 3]);
        let (key, mut rest) = rest.get(usize::from(has_version)..)?.split_first_chunk()?;
        let key = PublicKeyHash::from_bytes(key).ok()?;
        if has_version {
            rest = rest.strip_prefix(&[2])?;
        }
        let data = rest.get(4..).filter(|data| length_prefixed(data) == rest);

        Some(match (*tag, rest) {
            (SIGN, _) => self
                .sign(key, data?)
                .map(|signature| signature.as_raw().to_vec()),
            (PUBLIC_KEY, []) => self
                .key(key)
                .map(|secret| [&[key.curve().code()], secret.public_key().as_raw()].concat()),
            (NONCE_HASH, _) if data.is_some() => {
                self.nonce_hash(key).map(|hash| length_prefixed(&hash))
            }
            _ => return None,
        })
    }
}

/// Encodes an error trace that consists of the BSON document `{"error": text}`.
fn socket_error(text: &str) -> Vec<u8> {
    let field = [
        b"\x02error\0",
        &*bson_length(text.len(), 1),
        text.as_bytes(),
        &[0],
    ]
    .concat();
    let document = [bson_length(field.len(), 5), field, vec![0]].concat();
    [vec![1], length_prefixed(&length_prefixed(&document))].concat()
}

fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// Encodes a BSON length, which includes `overhead` bytes of framing.
fn bson_length(length: usize, overhead: usize) -> Vec<u8> {
    u32::try_from(length.saturating_add(overhead))
        .unwrap()
        .to_le_bytes()
        .to_vec()
}
