//! A client of octez's signer protocol. It uses little processor time, because the nodes run on the same
//! machine.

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
use crate::real::test_keys::BAKER_SECRET;

/// How long a response may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Every request is for a new round.
static ROUND: AtomicU32 = AtomicU32::new(0);

/// Names the chains of this run, because another signer remembers the watermarks of earlier ones.
static RUN: LazyLock<[u8; 2]> = LazyLock::new(|| {
    let [.., high, low] = system_clock()().as_secs().to_be_bytes();
    [high, low]
});

/// Those of two bakers. The nodes with shares trust the first.
pub(super) static AUTHORIZED_KEYS: LazyLock<Vec<SecretKey>> = LazyLock::new(|| {
    [
        SecretKey::parse(BAKER_SECRET).ok(),
        SecretKey::generate(tezos::Curve::Ed25519).ok(),
    ]
    .into_iter()
    .flatten()
    .collect()
});

/// A key in a signer.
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
    /// Each connection has its own chain, so that its high watermark does not refuse the messages of another.
    /// No real chain begins with a zero.
    chain: ChainId,
}

impl Signer {
    /// Returns a key in one node of a cluster.
    pub(super) fn of(cluster: &Cluster, id: u64, key: PublicKeyHash) -> Result<Self, Error> {
        let node = cluster.nodes().iter().find(|node| node.id() == id);
        let url = node.ok_or("no such node")?.signer_url();
        Ok(format!("{url}/{key}").parse()?)
    }

    /// Sets how many bakers sign their requests. They take turns.
    pub(super) fn with_bakers(self, bakers: usize) -> Self {
        Self { bakers, ..self }
    }

    /// Checks that the signer makes valid signatures. The measurements have no time for that.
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
        match public_key.hash() == *key && public_key.verify(&message, &signature).is_ok() {
            true => Ok(()),
            false => Err(format!("{self} returned a signature that is not valid for {key}").into()),
        }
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
        let expected = "write http://HOST:PORT/ and the hash of a test key, such as tz1...; HTTPS is not supported";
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
    /// Returns an HTTP request for a signature that nobody has asked for yet.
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
        let signature = baker.map(|baker| baker.sign(&authentication_message(key, &message)));
        let query = signature.map(|signature| format!("?authentication={signature}"));
        let (message, query) = (hex::encode(message), query.unwrap_or_default());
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

    /// Sends a request, and returns a text in the JSON of its response.
    async fn fetch_field(&mut self, request: &str, field: &str) -> Result<String, Error> {
        let signer = self.signer;
        let response = timeout(TIMEOUT, self.exchange(request)).await;
        let response = response.unwrap_or_else(|_elapsed| Err("no response".into()));
        let response = response.map_err(|error| format!("{signer}: {error}"))?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).unwrap_or("without a status");
        let mut texts = body.split('"').skip_while(|text| *text != field);
        match texts.nth(2).filter(|_| status == "200") {
            Some(value) => Ok(value.to_owned()),
            None => Err(format!(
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
            let head = response.split_once("\r\n\r\n");
            let head = head.map(|(head, body)| (head.to_ascii_lowercase(), body));
            match head {
                Some((head, body)) if is_closed || is_complete(&head, body) => {
                    let closes = head.starts_with("http/1.0") || head.contains("connection: close");
                    self.stream = Some(stream).filter(|_| !is_closed && !closes);
                    return Ok(response.into_owned());
                }
                None if is_closed => return Err("it closed the connection".into()),
                Some(_) | None => {}
            }
        }
    }
}

/// Returns whether all of a body has come. `head` is in lower case.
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

    /// Asks a server twice that always gives this response. Returns the first error.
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
