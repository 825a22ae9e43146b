//! An RPC client for octez-node. Its responses are untrusted.
//!
//! This module handles the address, the transport and the chain head. Submodules add other RPCs.

mod attestations;
pub mod baker;
pub(crate) mod delegate;
mod error;
mod handover;
pub mod mempool;
pub(crate) mod nonces;
mod protocol;
mod typed_address;

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::Endpoint;
use http_body_util::{BodyExt as _, Limited};
use jiff::Timestamp;
use reqwest::header::LOCATION;
use rules::names::Address;
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer};
use tezos::user_input::trim;
use tezos::{ChainId, Level};

pub use self::error::OctezError;
pub use self::typed_address::TypedAddress;
use crate::http_client::{self, describe, root_cause};
use crate::resolver::Resolver;

/// How far the head's timestamp can be from the local clock.
///
/// A synced node's head is up to 75 seconds old. We can't rely on the reported sync state alone,
/// because a caching proxy could serve a response that is hours old.
const HEAD_AGE_MAX: Duration = Duration::from_secs(90);

const DEFAULT_PORT: u16 = 8732;

/// This is generous because octez-node responds slowly while it validates a block.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest expected response, a block's attestations, takes a few hundred kilobytes.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

const HEAD: &str = "/chains/main/blocks/head";

/// The RPC address of an octez-node, and the chain that it must be on.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct OctezNode {
    chain: ChainId,
    node: Endpoint,
    /// Clones share connections, because a TLS handshake costs more traffic than ten responses.
    http: Arc<OnceLock<reqwest::Client>>,
}

impl PartialEq for OctezNode {
    fn eq(&self, other: &Self) -> bool {
        (self.chain, &self.node) == (other.chain, &other.node)
    }
}

#[derive(Deserialize)]
struct Header {
    chain_id: ChainId,
    level: Level,
    timestamp: Timestamp,
    /// Only a registration needs this, so a proxy that omits it can't stop anything else.
    protocol: Option<String>,
}

#[derive(Deserialize)]
struct SyncStatus {
    bootstrapped: bool,
    /// `synced`, `unsynced` or `stuck`.
    sync_state: String,
}

impl FromStr for OctezNode {
    type Err = String;

    /// Parses `[CHAIN=]URL`. The chain defaults to Mainnet, and the scheme to `http`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (chain, node) = split_chain(text)?;
        let chain = chain.unwrap_or(ChainId::MAINNET);
        let url = if node.contains("://") {
            node.to_owned()
        } else {
            format!("http://{node}")
        };

        // The error doesn't echo the input, which might contain a password.
        url.parse()
            .ok()
            .map(|node| Self {
                chain,
                node,
                http: Arc::default(),
            })
            .filter(|node| Address::parse_user_input(&node.name(), DEFAULT_PORT).is_ok())
            .ok_or_else(|| {
                "this is not the address of an octez-node; expected a URL such as \
                 http://127.0.0.1:8732"
                    .to_owned()
            })
    }
}

/// Splits `[CHAIN=]URL` into its parts.
fn split_chain(text: &str) -> Result<(Option<ChainId>, &str), String> {
    let text = trim(text);
    // A URL may have `=` in its path.
    let Some((chain, url)) = text
        .split_once('=')
        .filter(|(chain, _)| !chain.contains('/'))
    else {
        return Ok((None, text));
    };
    let chain = chain
        .parse()
        .map_err(|error| format!("{chain:?}: {error}"))?;
    Ok((Some(chain), trim(url)))
}

impl TryFrom<String> for OctezNode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl serde::Serialize for OctezNode {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_config_value())
    }
}

impl OctezNode {
    /// Returns the chain and its current level.
    pub async fn head(&self) -> Result<(ChainId, Level), OctezError> {
        let (level, _age) = self.head_and_age().await?;
        Ok((self.chain, level))
    }

    /// Returns the chain that the node is expected to follow.
    pub const fn chain(&self) -> ChainId {
        self.chain
    }

    /// Returns the head's level and age, provided that the node is synced to the expected chain.
    pub(crate) async fn head_and_age(&self) -> Result<(Level, Duration), OctezError> {
        let head = self.synced_header().await?;
        Ok((head.level, self.check_age(&head)?))
    }

    /// Returns the head's level if the node is on the expected chain, and whether it's current.
    pub(crate) async fn reported_level(&self) -> (Option<Level>, Result<(), OctezError>) {
        let head = match self.header_on_chain().await {
            Ok(head) => head,
            Err(error) => return (None, Err(error)),
        };
        let age = self.check_age(&head).map(drop);
        (Some(head.level), self.check_synced().await.and(age))
    }

    /// Returns the head's level if the node is on the expected chain, even if it's still catching up.
    pub async fn unconfirmed_head(&self) -> Result<Level, OctezError> {
        Ok(self.header_on_chain().await?.level)
    }

    /// Returns the head, provided that the node says that it's synced to the expected chain.
    async fn synced_header(&self) -> Result<Header, OctezError> {
        let head = self.header_on_chain().await?;
        self.check_synced().await?;
        Ok(head)
    }

    async fn header_on_chain(&self) -> Result<Header, OctezError> {
        let chain = self.chain;
        let node = self.name();

        let head = self.header().await?;
        if head.chain_id != chain {
            let other = head.chain_id;
            return Err(OctezError::new(
                &format!("the octez-node at {node} is on chain {other}, not on {chain}"),
                format!(
                    "use a node on {chain}, or `--head {other}=URL` if the key signs on {other}"
                ),
            ));
        }
        Ok(head)
    }

    async fn check_synced(&self) -> Result<(), OctezError> {
        let node = self.name();
        let SyncStatus {
            bootstrapped,
            sync_state,
        } = self.get("/chains/main/is_bootstrapped").await?;
        if !bootstrapped || sync_state != "synced" {
            let diagnosis = format!(
                "the octez-node at {node} is not synced (bootstrapped: {bootstrapped}, state: \
                 {sync_state})"
            );
            return Err(OctezError::new(
                &diagnosis,
                "wait until it is, or use another one",
            ));
        }
        Ok(())
    }

    /// Returns the age of the head, provided that the local clock agrees with its timestamp.
    fn check_age(&self, head: &Header) -> Result<Duration, OctezError> {
        let node = self.name();
        let age = now().duration_since(head.timestamp);
        if age.unsigned_abs() > HEAD_AGE_MAX {
            let diagnosis = format!(
                "the head of the octez-node at {node} is from {}, more than {} seconds from \
                 this machine's clock",
                head.timestamp.strftime("%F %T UTC"),
                HEAD_AGE_MAX.as_secs()
            );
            return Err(OctezError {
                unavailable_chain: Some(self.chain),
                ..OctezError::new(&diagnosis, "fix the clock or the node")
            });
        }

        // A head that is slightly ahead of our clock counts as new.
        Ok(Duration::try_from(age).unwrap_or_default())
    }

    /// Explains how to make octez-node reachable at this address.
    pub async fn explain_unreachable(&self) -> String {
        let address = Address::parse_user_input(&self.name(), 80).unwrap_or_default();
        let lookup = async { Resolver::shared(&address)?.resolve().await };
        let resolved = lookup.await.unwrap_or_default().into_iter().next();

        let fix = match resolved {
            None => "There is no such host.".to_owned(),
            Some(address)
                if address.ip() == Ipv4Addr::LOCALHOST || address.ip() == Ipv6Addr::LOCALHOST =>
            {
                "Start it.".to_owned()
            }
            // Octez picks its access list by listening address, so suggesting `0.0.0.0` would lock
            // out the local baker.
            Some(address) => format!(
                "Start it, or correct the address.\n\
                 If it is running and this address is private, make it listen on both \
                 addresses:\n  --rpc-addr 127.0.0.1:{DEFAULT_PORT} --rpc-addr {address}\n\
                 Its firewall must allow connections from all Quorate nodes.\n\
                 At boot, it may start before that address exists, and then doesn't listen there. \
                 To prevent that, put this line in /etc/sysctl.d/90-octez-node.conf on its host, \
                 apply that file with `sysctl -p FILE`, and restart octez-node:\n  \
                 net.{family}.ip_nonlocal_bind = 1",
                family = if address.is_ipv4() { "ipv4" } else { "ipv6" }
            ),
        };
        format!("Cannot reach octez-node at {}.\n{fix}", self.name())
    }

    /// Returns the value for `octez_node` and `--head`, which might contain a password.
    pub fn to_config_value(&self) -> String {
        match self.chain {
            ChainId::MAINNET => self.node.to_string(),
            chain => format!("{chain}={}", self.node),
        }
    }

    /// If this is a loopback address on `host`, returns the one that other machines would use.
    pub fn seen_from_outside(&self, host: &str) -> Option<Self> {
        let mut url = reqwest::Url::parse(&self.node.to_string()).ok()?;
        if !matches!(url.host_str()?, "127.0.0.1" | "localhost" | "[::1]") {
            return None;
        }
        url.set_host(Some(host)).ok()?;
        format!("{}={url}", self.chain).parse().ok()
    }

    /// Returns whether the URL has more than a host and a port, such as a password.
    pub fn may_be_secret(&self) -> bool {
        !self.to_config_value().ends_with(&self.name())
    }

    /// Returns the URL's origin, for messages. The rest might contain a password or an API key.
    pub fn name(&self) -> String {
        reqwest::Url::parse(&self.node.to_string())
            .map_or_default(|url| url.origin().ascii_serialization())
    }

    fn is_https(&self) -> bool {
        self.name().starts_with("https")
    }

    async fn header(&self) -> Result<Header, OctezError> {
        self.get(&format!("{HEAD}/header")).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, OctezError> {
        let response = self
            .client()?
            .get(format!("{}{path}", self.node))
            .send()
            .await
            .map_err(|error| self.connection_error(error))?;

        let status = response.status();
        if status.is_redirection() {
            return Err(self.redirect_error(&response));
        }

        let body = Limited::new(reqwest::Body::from(response), RESPONSE_BYTES_MAX);
        let mut is_unreadable = false;
        let parsed = match body.collect().await {
            Ok(body) if status.is_success() => {
                serde_json::from_slice(&body.to_bytes()).map_err(|error| {
                    is_unreadable = error.is_data();
                    error.to_string()
                })
            }
            Ok(_) => Err(status.to_string()),
            Err(error) => Err(describe(&*error)),
        };

        parsed.map_err(|cause| {
            let path = path.split('?').next().unwrap_or_default();
            let diagnosis = format!(
                "{} returned an unexpected response for {path}: {cause}",
                self.name()
            );
            let fix = "use the RPC address of an octez-node, by default http://127.0.0.1:8732";
            OctezError {
                status: Some(status.as_u16()),
                is_unreadable,
                ..OctezError::new(&diagnosis, fix)
            }
        })
    }

    fn client(&self) -> Result<&reqwest::Client, OctezError> {
        if let Some(client) = self.http.get() {
            return Ok(client);
        }

        let client = http_client::for_url(&self.name(), REQUEST_TIMEOUT)
            .map_err(|error| self.connection_error(error))?;
        Ok(self.http.get_or_init(|| client))
    }

    fn connection_error(&self, error: reqwest::Error) -> OctezError {
        let node = self.name();
        let is_refused = root_cause(&error)
            .downcast_ref::<io::Error>()
            .is_some_and(|cause| cause.kind() == ErrorKind::ConnectionRefused);
        let diagnosis = format!(
            "cannot reach octez-node at {node}: {}",
            describe(&error.without_url())
        );

        let fix = if self.is_https() {
            "start it, or use http:// if that port has no TLS"
        } else if Address::parse_user_input(&node, 80).is_ok_and(|address| address.port() == 80) {
            "start it, or add its port, usually :8732"
        } else if is_refused {
            "start it, and let this machine through its firewall. If it is running, it may have \
             started before this address existed, and needs a restart"
        } else {
            "start it, and let this machine through its firewall"
        };
        OctezError {
            unavailable_chain: Some(self.chain),
            ..OctezError::new(&diagnosis, fix)
        }
    }

    fn redirect_error(&self, response: &reqwest::Response) -> OctezError {
        let target = response
            .headers()
            .get(LOCATION)
            .and_then(|location| reqwest::Url::parse(location.to_str().ok()?).ok());
        let fix = match target {
            Some(url) => format!("use {}", url.origin().ascii_serialization()),
            None => "use that address instead".to_owned(),
        };
        OctezError::new(
            &format!("{} only redirects to another address", self.name()),
            fix,
        )
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the clock can reject a stale head, but never authorizes a signature"
)]
fn now() -> Timestamp {
    Timestamp::now()
}

/// Octez writes 64-bit numbers, such as amounts, as strings.
fn deserialize_int64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?
        .parse()
        .map_err(de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_head_from(timestamp: Timestamp) -> Result<Duration, OctezError> {
        let node: OctezNode = "127.0.0.1:8732".parse().unwrap();
        node.check_age(&Header {
            chain_id: ChainId::MAINNET,
            level: Level::new(100).unwrap(),
            timestamp,
            protocol: None,
        })
    }

    #[test]
    fn a_head_slightly_ahead_of_the_clock_counts_as_new() {
        let ahead = now().checked_add(Duration::from_mins(1)).unwrap();
        assert_eq!(check_head_from(ahead).unwrap(), Duration::ZERO);
    }

    #[test]
    fn an_old_head_is_refused_with_its_time() {
        let error = check_head_from("2020-01-02T03:04:05Z".parse().unwrap()).unwrap_err();
        assert!(error.message.contains("2020-01-02 03:04:05 UTC"), "{error}");
    }
}
