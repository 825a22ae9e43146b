//! A minimal client for the Octez signer protocol. It shares the machine with the nodes, so it must
//! use little CPU time.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cli::dev::cluster::Cluster;
use cli::dev::message::consensus;
use raft_store::replica::system_clock;
use tezos::authentication::authentication_message;
use tezos::{
    ChainId, Kind, Level, LevelRound, PublicKey, PublicKeyHash, Round, SecretKey, Signature,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Error;
use super::load::Client;
use crate::real::test_keys::BAKER_SECRET;

/// How long a response may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Every request is for a new round.
static ROUND: AtomicU32 = AtomicU32::new(0);

/// Gives each run its own chain IDs, because an external signer keeps the watermarks of past runs.
static RUN: LazyLock<[u8; 2]> = LazyLock::new(|| {
    let [.., high, low] = system_clock()().as_secs().to_be_bytes();
    [high, low]
});

/// The keys with which two bakers authenticate. Nodes with a threshold key trust the first.
pub(super) static AUTHORIZED_KEYS: LazyLock<Vec<SecretKey>> = LazyLock::new(|| {
    [
        SecretKey::parse(BAKER_SECRET).ok(),
        SecretKey::generate(tezos::Curve::Ed25519).ok(),
    ]
    .into_iter()
    .flatten()
    .collect()
});

/// A signer's endpoint, and the key to sign with.
#[derive(Clone, Debug)]
pub struct Signer {
    /// `host:port`.
    address: String,
    /// What comes before `/keys`.
    prefix: String,
    pub(super) key: PublicKeyHash,
    bakers: usize,
}

/// One connection to a signer. It is opened again if the signer closes it after a response.
pub(super) struct Connection<'a> {
    signer: &'a Signer,
    stream: Option<TcpStream>,
    /// Each connection has its own chain, so that concurrent requests don't trip each other's high
    /// watermarks. No real chain ID begins with a zero.
    chain: ChainId,
}

impl Signer {
    /// Returns the endpoint of node `id`.
    pub(super) fn of(cluster: &Cluster, id: u64, key: PublicKeyHash) -> Result<Self, Error> {
        let node = cluster.nodes().iter().find(|node| node.id() == id);
        let url = node.ok_or("no such node")?.signer_url();
        Ok(format!("{url}/{key}").parse()?)
    }

    /// Authenticates the requests, rotating among this many bakers.
    pub(super) fn with_bakers(self, bakers: usize) -> Self {
        Self { bakers, ..self }
    }

    /// Verifies one signature up front, because verifying during a measurement would distort it.
    pub(super) async fn check(&self) -> Result<(), Error> {
        let Self {
            address,
            prefix,
            key,
            ..
        } = self;
        let mut connection = self.connection(0);

        let request = format!("GET {prefix}/keys/{key} HTTP/1.1\r\nhost: {address}\r\n\r\n");
        let public_key: PublicKey = connection
            .fetch_field(&request, "public_key")
            .await?
            .parse()?;

        let request = connection.request()?;
        let signature: Signature = connection
            .fetch_field(&request, "signature")
            .await?
            .parse()?;
        let message = hex::decode(request.rsplit('"').nth(1).unwrap_or_default())?;

        if public_key.hash() != *key || public_key.verify(&message, &signature).is_err() {
            return Err(format!("{self} returned a signature that is not valid for {key}").into());
        }
        Ok(())
    }

    pub(super) fn connections(&self, count: u8) -> impl Iterator<Item = Connection<'_>> {
        (0..count).map(|number| self.connection(number))
    }

    /// Returns the connection with this number. It is opened for its first request.
    pub(super) fn connection(&self, number: u8) -> Connection<'_> {
        let [high, low] = *RUN;
        Connection {
            signer: self,
            stream: None,
            chain: ChainId([0, high, low, number]),
        }
    }
}

impl FromStr for Signer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = "write http://HOST:PORT/ and the hash of a test key, such as tz1...; \
                        HTTPS is not supported";
        let url = reqwest::Url::parse(text)
            .ok()
            .filter(|url| url.scheme() == "http")
            .ok_or(expected)?;
        let (host, port) = url
            .host_str()
            .zip(url.port_or_known_default())
            .ok_or(expected)?;
        let (prefix, key) = url
            .path()
            .trim_end_matches('/')
            .rsplit_once('/')
            .ok_or(expected)?;

        Ok(Self {
            address: format!("{host}:{port}"),
            prefix: prefix.trim_end_matches("/keys").to_owned(),
            key: key
                .parse()
                .map_err(|error| format!("{error}; {expected}"))?,
            bakers: 0,
        })
    }
}

impl fmt::Display for Signer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "http://{}{}", self.address, self.prefix)
    }
}

impl Connection<'_> {
    /// Builds an HTTP request to sign an attestation for a new round.
    pub(super) fn request(&self) -> Result<String, Error> {
        let Signer {
            address,
            prefix,
            key,
            bakers,
        } = self.signer;

        let round = Round::new(ROUND.fetch_add(1, Ordering::Relaxed)).ok_or("no round is left")?;
        let level_round = LevelRound::new(Level::ZERO.next().unwrap_or_default(), round);
        let message = consensus(key.curve(), Kind::Attestation, self.chain, level_round, 0);

        let baker = usize::try_from(round.get())?
            .checked_rem(*bakers)
            .and_then(|turn| AUTHORIZED_KEYS.get(turn));
        let query = match baker {
            Some(baker) => {
                let signature = baker.sign(&authentication_message(key, &message));
                format!("?authentication={signature}")
            }
            None => String::new(),
        };

        let message = hex::encode(message);
        Ok(format!(
            "POST {prefix}/keys/{key}{query} HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n\"{message}\"",
            message.len().saturating_add(2)
        ))
    }

    /// Sends a request, and waits for its signature.
    pub(super) async fn sign(&mut self, request: &str) -> Result<(), Error> {
        self.fetch_field(request, "signature").await.map(drop)
    }

    /// Sends a request, and extracts a string field from the response without a full JSON parse.
    async fn fetch_field(&mut self, request: &str, field: &str) -> Result<String, Error> {
        let signer = self.signer;
        let response = timeout(TIMEOUT, self.exchange(request)).await;
        let response = response.unwrap_or_else(|_elapsed| Err("no response".into()));
        let response = response.map_err(|error| format!("{signer}: {error}"))?;

        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).unwrap_or("without a status");
        let mut texts = body.split('"').skip_while(|text| *text != field);
        match texts.nth(2) {
            Some(value) if status == "200" => Ok(value.to_owned()),
            _ => Err(format!(
                "{signer} returned no {field}: HTTP {status} {}",
                body.trim()
            )
            .into()),
        }
    }

    async fn exchange(&mut self, request: &str) -> Result<String, Error> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(&self.signer.address).await?;
                stream.set_nodelay(true)?;
                stream
            }
        };
        stream.write_all(request.as_bytes()).await?;

        let mut bytes = Vec::with_capacity(1024);
        loop {
            let is_closed = stream.read_buf(&mut bytes).await? == 0;
            let response = String::from_utf8_lossy(&bytes);
            let Some((head, body)) = response.split_once("\r\n\r\n") else {
                if is_closed {
                    return Err("the signer closed the connection".into());
                }
                continue;
            };

            let head = head.to_ascii_lowercase();
            if !is_closed && !is_complete(&head, body) {
                continue;
            }

            let will_close = head.starts_with("http/1.0") || head.contains("connection: close");
            if !is_closed && !will_close {
                self.stream = Some(stream);
            }
            return Ok(response.into_owned());
        }
    }
}

impl Client for Connection<'_> {
    type Request = String;

    fn prepare(&mut self) -> Result<String, Error> {
        self.request()
    }

    async fn send(&mut self, request: &String) -> Result<(), Error> {
        self.sign(request).await
    }
}

/// Returns whether the entire body has arrived. `head` must be in lowercase.
fn is_complete(head: &str, body: &str) -> bool {
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length:"));
    match length.and_then(|length| length.trim().parse::<usize>().ok()) {
        Some(length) => body.len() >= length,
        None => body.ends_with("0\r\n\r\n"), // the last chunk
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const KEY: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    /// Sends two requests to a server with a fixed response, which exercises connection reuse.
    async fn sign_two_messages(response: &'static str, closes: bool) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/signer/{KEY}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::with_capacity(1024);
                while stream
                    .read_buf(&mut request)
                    .await
                    .is_ok_and(|read| read > 0)
                {
                    assert!(request.starts_with(b"POST /signer/keys/tz1"));
                    stream.write_all(response.as_bytes()).await.unwrap();
                    if closes {
                        break;
                    }
                }
            }
        });

        let signer: Signer = url.parse().unwrap();
        let mut connection = signer.connection(0);
        for _ in 0..2 {
            let request = connection.request().unwrap();
            connection
                .sign(&request)
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn reads_fixed_length_chunked_and_close_delimited_responses() {
        let length = "HTTP/1.1 200 OK\r\nContent-Length: 17\r\n\r\n{\"signature\":\"x\"}";
        let chunks = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n11\r\n{\"signature\":\"x\"}\r\n0\r\n\r\n";
        let closed = "HTTP/1.0 200 OK\r\n\r\n{\"signature\":\"x\"}";

        for (response, closes) in [(length, false), (chunks, false), (closed, true)] {
            assert_eq!(
                sign_two_messages(response, closes).await,
                Ok(()),
                "{response}"
            );
        }

        let refused =
            sign_two_messages("HTTP/1.1 403 No\r\ncontent-length: 5\r\n\r\nNever", false).await;
        assert!(refused.unwrap_err().ends_with("HTTP 403 Never"));
    }
}
