//! Asks an octez-node for the head of the chain, about bakers, and for its mempool.

pub mod baker;
pub(crate) mod delegate;
pub mod mempool;

use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use client::Endpoint;
use http_body_util::{BodyExt as _, Limited};
use reqwest::header::LOCATION;
use rules::names::Address;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tezos::typed::trim;
use tezos::{ChainId, Level};
use tokio::net::lookup_host;

use crate::exit::ExitError;
use crate::http_client::{self, describe};

/// How far the time of the head may be from this machine's clock.
///
/// A synced node has a head that is up to 75 seconds old. The node's own status is not enough, because a
/// cache between may be hours old.
const AGE_MAX: Duration = Duration::from_secs(90);

/// The usual port for RPCs.
const PORT: u16 = 8732;

/// The time limit for a request. An octez-node is slow while it validates a block.
const PATIENCE: Duration = Duration::from_secs(10);

/// The maximum size of a response. The attestations of a block have some hundred kilobytes.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// The RPC address of an octez-node, and the chain that it must be on.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct OctezNode {
    chain: ChainId,
    node: Endpoint,
    /// It keeps the connection open. A TLS handshake has more bytes than ten answers.
    http: Arc<OnceLock<reqwest::Client>>,
}

impl PartialEq for OctezNode {
    fn eq(&self, other: &Self) -> bool {
        (self.chain, &self.node) == (other.chain, &other.node)
    }
}

/// Why an octez-node gives no usable answer.
#[derive(Debug, thiserror::Error)]
#[error("{what}; {next}")]
pub struct OctezError {
    /// What is wrong.
    pub what: String,
    /// The status of its answer, if that was of no use.
    pub status: Option<u16>,
    next: String,
    /// The chain, if it gives no current head at all, so that a person may type the level instead.
    by_hand: Option<ChainId>,
}

impl OctezError {
    fn new(what: String, next: impl Into<String>) -> Self {
        Self {
            what: tezos::printed::line(&what),
            status: None,
            next: next.into(),
            by_hand: None,
        }
    }

    /// Returns the error for a command that takes a level with this option.
    pub fn with_option(self, option: &str) -> ExitError {
        let instead = self
            .by_hand
            .map(|chain| format!(", or use `{option} {chain}=LEVEL`"))
            .unwrap_or_default();
        ExitError::failed(format!("{self}{instead}"))
    }
}

impl From<OctezError> for ExitError {
    fn from(error: OctezError) -> Self {
        Self::failed(error)
    }
}

#[derive(Deserialize)]
struct Header {
    chain_id: ChainId,
    level: Level,
    timestamp: DateTime<Utc>,
}

#[derive(Deserialize)]
struct SyncStatus {
    bootstrapped: bool,
    /// `synced`, `unsynced` or `stuck`.
    sync_state: String,
}

impl FromStr for OctezNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = trim(text);
        // A URL may have `=` in its path.
        let (chain, node) = match text.split_once('=') {
            Some((chain, node)) if !chain.contains('/') => {
                let parsed = chain.parse();
                let parsed = parsed.map_err(|error| format!("{chain:?}: {error}"))?;
                (parsed, trim(node))
            }
            Some(_) | None => (ChainId::MAINNET, text),
        };
        let node = match node.contains("://") {
            true => node.parse().ok(),
            false => format!("http://{node}").parse().ok(),
        };
        let node = node.map(|node| Self {
            chain,
            node,
            http: Arc::default(),
        });
        // The text may have a password, so it is not repeated.
        let node = node.filter(|node| Address::typed(&node.name(), PORT).is_ok());
        node.ok_or_else(|| {
            "this is not the address of an octez-node; write one such as http://127.0.0.1:8732"
                .to_owned()
        })
    }
}

impl TryFrom<String> for OctezNode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl serde::Serialize for OctezNode {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&self.setting())
    }
}

impl OctezNode {
    /// Returns the chain and its current level.
    pub async fn head(&self) -> Result<(ChainId, Level), OctezError> {
        Ok((self.chain, self.head_and_age().await?.0))
    }

    /// Returns the chain that it must be on.
    pub const fn chain(&self) -> ChainId {
        self.chain
    }

    /// Like [`Self::head`], but returns the level and how long ago that block was made.
    pub(crate) async fn head_and_age(&self) -> Result<(Level, Duration), OctezError> {
        let (chain, node) = (&self.chain, self.name());
        let head: Header = self.get("/chains/main/blocks/head/header").await?;
        if head.chain_id != *chain {
            let other = head.chain_id;
            let next = format!(
                "use a node on {chain}, or `--head {other}=URL` if the key signs on {other}"
            );
            return Err(OctezError::new(
                format!("the octez-node at {node} is on chain {other}, not on {chain}"),
                next,
            ));
        }
        let status: SyncStatus = self.get("/chains/main/is_bootstrapped").await?;
        if !status.bootstrapped || status.sync_state != "synced" {
            let SyncStatus {
                bootstrapped,
                sync_state,
            } = status;
            let what = format!(
                "the octez-node at {node} is not synced (bootstrapped: {bootstrapped}, state: {sync_state})"
            );
            return Err(OctezError::new(
                what,
                "wait until it is, or use another one",
            ));
        }
        let made = SystemTime::from(head.timestamp);
        let age = now().duration_since(made);
        if age.clone().unwrap_or_else(|ahead| ahead.duration()) > AGE_MAX {
            let what = format!(
                "the head of the octez-node at {node} is from {}, more than {} seconds from this machine's clock",
                head.timestamp,
                AGE_MAX.as_secs()
            );
            return Err(OctezError {
                by_hand: Some(*chain),
                ..OctezError::new(what, "fix the clock or the node")
            });
        }
        Ok((head.level, age.unwrap_or_default()))
    }

    /// Reads an address as people type it, and asks the node for its chain.
    pub async fn find(text: &str) -> Result<Self, ExitError> {
        let text = trim(text);
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        // Only a URL can have a chain, a password or a path.
        let usual = Address::typed(text, PORT)
            .ok()
            .filter(|_| !text.contains(['=', '@']) && scheme != Some("https"));
        let usual = usual.and_then(|address| format!("http://{address}").parse().ok());
        // `http://host` means port 80, but people mostly mean the usual one.
        let mut all = Vec::from_iter(
            text.parse()
                .ok()
                .filter(|_| scheme.is_some() || usual.is_none()),
        );
        all.extend(usual);
        all.dedup();
        let mut error = text.parse::<Self>().err().unwrap_or_default();
        for node in all {
            if Self::chain(&node) != ChainId::MAINNET {
                return Ok(node);
            }
            error = match node.get::<Header>("/chains/main/blocks/head/header").await {
                Ok(head) => {
                    return Ok(Self {
                        chain: head.chain_id,
                        ..node
                    });
                }
                Err(error) if error.by_hand.is_none() || node.name().starts_with("https") => {
                    error.to_string()
                }
                Err(_silent) => node.silent().await,
            };
        }
        Err(ExitError::failed(error))
    }

    /// Says what to do if nothing answers at a typed address. octez chooses its access list by the address that it listens
    /// on, so with `0.0.0.0` it would refuse its own baker.
    async fn silent(&self) -> String {
        let found = lookup_host(
            Address::typed(&self.name(), 80)
                .unwrap_or_default()
                .to_string(),
        )
        .await;
        let next = match found.ok().and_then(|mut all| all.next()) {
            None => "There is no such host.".to_owned(),
            Some(at) if at.ip() == Ipv4Addr::LOCALHOST || at.ip() == Ipv6Addr::LOCALHOST => {
                "Start it.".to_owned()
            }
            Some(at) => format!(
                "If it runs there, keep its address, and add this one if it is private:\n  \
                 --rpc-addr 127.0.0.1:{PORT} --rpc-addr {at}\nIts firewall must let your three machines in."
            ),
        };
        format!("It does not answer at {}.\n{next}", self.name())
    }

    /// Says what to do if nothing answers.
    fn advice(&self) -> &'static str {
        match Address::typed(&self.name(), 80).map(|address| address.port()) {
            _ if self.name().starts_with("https") => {
                "start it, or write http:// if that port has no TLS"
            }
            Ok(80) => "start it, or add its port, usually :8732",
            Ok(_) | Err(_) => "start it, and let this machine through its firewall",
        }
    }

    /// Returns the text for `octez_node` and `--head`. It may have a password.
    pub fn setting(&self) -> String {
        match self.chain {
            ChainId::MAINNET => self.node.to_string(),
            chain => format!("{chain}={}", self.node),
        }
    }

    /// Returns whether the URL has more than a host and a port, such as a password.
    pub fn may_be_secret(&self) -> bool {
        !self.setting().ends_with(&self.name())
    }

    /// Returns the address for messages. The rest of the URL may have a password or the key of an account.
    pub fn name(&self) -> String {
        let url = reqwest::Url::parse(&self.node.to_string());
        url.map_or_else(
            |_wrong| String::new(),
            |url| url.origin().ascii_serialization(),
        )
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, OctezError> {
        let node = self.name();
        let unreachable = |error: reqwest::Error| {
            let what = format!(
                "no octez-node answers at {node}: {}",
                describe(&error.without_url())
            );
            OctezError {
                by_hand: Some(self.chain),
                ..OctezError::new(what, self.advice())
            }
        };
        let http = match self.http.get() {
            Some(http) => http,
            None => {
                let http = http_client::for_url(&node, PATIENCE).map_err(unreachable)?;
                self.http.get_or_init(|| http)
            }
        };
        let answer = http
            .get(format!("{}{path}", self.node))
            .send()
            .await
            .map_err(unreachable)?;
        let status = answer.status();
        if status.is_redirection() {
            let location = answer.headers().get(LOCATION);
            let location =
                location.and_then(|location| reqwest::Url::parse(location.to_str().ok()?).ok());
            let other = location.map_or_else(
                || "the address that it names".to_owned(),
                |url| url.origin().ascii_serialization(),
            );
            return Err(OctezError::new(
                format!("{node} only redirects to another address"),
                format!("use {other}"),
            ));
        }
        let body = Limited::new(reqwest::Body::from(answer), ANSWER_BYTES_MAX);
        let understood = match body.collect().await {
            Ok(body) if status.is_success() => {
                serde_json::from_slice(&body.to_bytes()).map_err(|error| error.to_string())
            }
            Ok(_) => Err(status.to_string()),
            Err(error) => Err(describe(&*error)),
        };
        understood.map_err(|what| {
            let path = path.split('?').next().unwrap_or_default();
            let next = "use the RPC address of an octez-node, by default http://127.0.0.1:8732";
            let what = format!("{node} does not answer {path} as an octez-node does: {what}");
            OctezError {
                status: Some(status.as_u16()),
                ..OctezError::new(what, next)
            }
        })
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "it may refuse an old head, and allows nothing"
)]
fn now() -> SystemTime {
    SystemTime::now()
}
