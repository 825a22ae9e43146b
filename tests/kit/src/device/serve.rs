//! The two protocols of the stand-in. They share no code with Quorate's side.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::json;
use tezos::{PublicKeyHash, SecretKey};

use super::{Device, Model, Refusal, Trouble};

impl Device {
    /// Starts one at `http://IP:PORT`, `tcp://IP:PORT` or `unix:PATH`. The port may be 0.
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
            for stream in std::iter::repeat_with(next).filter(|_| !device.has(Trouble::Off)) {
                let device = Arc::clone(&device);
                thread::spawn(move || device.serve(stream));
            }
        });
        self
    }

    fn serve(&self, mut stream: impl Read + Write) -> Option<()> {
        let answer = if self.address.starts_with("http") {
            self.http(&mut stream)
        } else {
            self.socket(&mut stream)
        }?;
        if self.has(Trouble::EndlessAnswer) {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
            loop {
                stream.write_all(&[b' '; 4096]).ok()?;
            }
        }
        stream
            .write_all(answer.get(
                ..if self.has(Trouble::CutAnswer) {
                    answer.len() / 2
                } else {
                    answer.len()
                },
            )?)
            .ok()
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
        let answer = match method {
            "GET" => self
                .key(key)
                .map(|key| json!({ "public_key": key.public_key() })),
            _ => {
                let bytes = hex::decode(serde_json::from_slice::<String>(&body).ok()?).ok()?;
                self.sign(key, &bytes)
                    .map(|signature| json!({ "signature": signature }))
            }
        };
        let (status, body) = match (answer, self.model) {
            (Ok(body), _) => (200, body.to_string()),
            (Err((status, text)), Model::Tezsign) => (status, json!({ "error": text }).to_string()),
            (Err((status, text)), Model::Tacoinfra) => (
                status,
                format!("<!doctype html>\n<h1>Error</h1>\n<p>{text}</p>"),
            ),
            (Err((status, text)), _) => (
                status,
                json!([{ "id": "failure", "kind": "temporary", "msg": text }]).to_string(),
            ),
        };
        Some(
            format!(
                "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .into_bytes(),
        )
    }

    fn socket(&self, mut stream: impl Read) -> Option<Vec<u8>> {
        let mut length = [0; 2];
        stream.read_exact(&mut length).ok()?;
        let mut request = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut request).ok()?;
        if self.hangs_up_on(&request) {
            return None;
        }

        let answer = match self
            .decide(&request)
            .unwrap_or(Err((500, "decoding error")))
        {
            Ok(value) => [&[0], &*value].concat(),
            Err((_, text)) => {
                let field = [
                    b"\x02error\0",
                    &*little(text.len(), 1),
                    text.as_bytes(),
                    &[0],
                ]
                .concat();
                [
                    vec![1],
                    sized(&sized(&[little(field.len(), 5), field, vec![0]].concat())),
                ]
                .concat()
            }
        };
        Some([&u16::try_from(answer.len()).ok()?.to_be_bytes(), &*answer].concat())
    }

    /// octez-signer doesn't send an error when it is asked for a public key that it doesn't have.
    fn hangs_up_on(&self, request: &[u8]) -> bool {
        let [1, hash @ ..] = request else {
            return false;
        };
        let is_known = self
            .keys
            .iter()
            .any(|key| key.public_key().hash().to_bytes() == hash);
        !is_known && matches!(self.model, Model::OctezSigner | Model::Ledger)
    }

    fn decide(&self, request: &[u8]) -> Option<Result<Vec<u8>, Refusal>> {
        // The request for the authorized keys. The answer means that no authentication is required.
        if request == [2] {
            return Some(Ok(vec![0]));
        }

        let (tag, rest) = request.split_first()?;
        let has_version = request.starts_with(&[0, 3]);
        let (key, rest) = rest.get(usize::from(has_version)..)?.split_first_chunk()?;
        let (key, rest) = (
            PublicKeyHash::from_bytes(key).ok()?,
            if has_version {
                rest.strip_prefix(&[2])?
            } else {
                rest
            },
        );
        let data = rest.get(4..).filter(|data| sized(data) == rest);
        Some(match (tag, rest) {
            (0, _) => self
                .sign(key, data?)
                .map(|signature| signature.as_raw().to_vec()),
            (1, []) => self
                .key(key)
                .map(|secret| [&[key.curve().code()], secret.public_key().as_raw()].concat()),
            (4, _) if data.is_some() => self.nonce_hash(key).map(|hash| sized(&hash)),
            _ => return None,
        })
    }
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// Returns a length in BSON.
fn little(length: usize, more: usize) -> Vec<u8> {
    u32::try_from(length.saturating_add(more))
        .unwrap()
        .to_le_bytes()
        .to_vec()
}
