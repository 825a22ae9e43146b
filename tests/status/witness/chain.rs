//! A stand-in for an octez-node, with a mempool. Its answers have the fields and the sizes of real ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use cli::dev::deadline::wait_for;
use parking_lot::{Mutex, MutexGuard};
use raft_store::replica::system_clock;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tezos::{ChainId, Curve, PublicKeyHash, Signature};
use tokio::net::TcpListener;

use crate::support::access_list;
use crate::support::world::{CHAIN, PATIENCE};

/// The levels in a cycle of Mainnet.
pub(super) const CYCLE: u32 = 14_400;

/// What is wrong with the octez-node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Fault {
    #[default]
    None,
    Hangs,
    Restarts,
    Floods,
    NoJson,
    OtherChain,
    NoMempool,
    /// Its head is a minute old.
    Lags,
    /// Its head is an hour old.
    Stuck,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) level: u32,
    pub(super) fault: Fault,
    /// The preattestations, each with the key that it claims and the last level at which it is shown.
    pub(super) mempool: Vec<(PublicKeyHash, u32, Value)>,
    /// The one delegate, and its consensus key.
    pub(super) baker: Option<(PublicKeyHash, PublicKeyHash)>,
    pub(super) missed: u32,
    pub(super) is_deactivated: bool,
    /// The active key of the delegate, and one that is pending. Without them, the octez-node does not say.
    pub(super) keys: Option<(PublicKeyHash, Option<PublicKeyHash>)>,
    /// The protocol that is adopted.
    pub(super) adoption: Option<&'static str>,
    pub(super) has_empty_blocks: bool,
    /// The body of the answer to a heartbeat.
    pub(super) pong: &'static str,
    pub(super) denunciations: usize,
    /// The levels of the baker's blocks, unless the access list hides them.
    pub(super) rights: Option<Vec<u32>>,
    /// The blocks that it has made.
    pub(super) made: Vec<u32>,
    /// The number of requests and their bytes in both directions, by the end of their path.
    pub(super) traffic: BTreeMap<String, (u64, u64)>,
}

#[derive(Clone)]
pub(super) struct Chain {
    pub(super) url: String,
    facts: Arc<Mutex<Facts>>,
}

impl Chain {
    pub(super) async fn at(level: u32) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let facts = Facts { level, ..Facts::default() };
        let chain =
            Self { url: format!("http://{}", listener.local_addr().unwrap()), facts: Arc::new(Mutex::new(facts)) };
        let routes = Router::new().fallback(respond).with_state(chain.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        chain
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock()
    }

    /// Returns the value of `--head` and `octez_node`.
    pub(super) fn head(&self) -> String {
        format!("{CHAIN}={}", self.url)
    }

    /// Adds a signed preattestation. It stays for its level and the next.
    pub(super) fn inject(&self, key: PublicKeyHash, bytes: &[u8], signature: &Signature) {
        let (start, end) = bytes.split_at(bytes.len() - 40);
        let number = |at: usize| u32::from_be_bytes(end[at..at + 4].try_into().unwrap());
        // octez does not show the curve of a short signature.
        let signature = match key.curve() {
            Curve::Bls12_381 => signature.to_string(),
            _ => base58(&[0x04, 0x82, 0x2b], signature.as_raw()),
        };
        let operation = json!({
            "hash": "o".repeat(51),
            "protocol": "P".repeat(51),
            "branch": base58(&[0x01, 0x34], &start[5..37]),
            "contents": [{
                "kind": "preattestation", "slot": 7, "level": number(0), "round": number(4),
                "block_payload_hash": base58(&[0x01, 0x6a, 0xf2], &end[8..]),
            }],
            "signature": signature,
        });
        let mut facts = self.facts();
        let level = facts.level;
        facts.mempool.retain(|(_, last, _)| *last >= level);
        let last = number(0).max(level) + 1;
        facts.mempool.push((key, last, operation));
    }

    /// Returns the number of requests whose path ends like this.
    pub(super) fn requests(&self, end: &str) -> u64 {
        self.facts().traffic.get(end).map_or(0, |(count, _)| *count)
    }

    /// Waits for more of these requests.
    pub(super) async fn asked(&self, end: &str, more: u64) {
        let wanted = self.requests(end) + more;
        let look = || async {
            let now = self.requests(end);
            (now >= wanted).then_some(()).ok_or_else(|| format!("{now} of {wanted}"))
        };
        wait_for(end, PATIENCE, look).await.unwrap();
    }
}

fn base58(prefix: &[u8], data: &[u8]) -> String {
    let body = [prefix, data].concat();
    let check = digest(&SHA256, digest(&SHA256, &body).as_ref());
    bs58::encode([&body, &check.as_ref()[..4]].concat()).into_string()
}

/// The status line and the headers of a response.
const RESPONSE_HEAD: usize = 120;

async fn respond(State(chain): State<Chain>, request: Request) -> (StatusCode, String) {
    let (path, query) = (request.uri().path(), request.uri().query());
    let end = path.rsplit('/').next().unwrap();
    let (status, body) = chain.facts().answer(path, query.unwrap_or_default());
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + 4);
    let line = format!("GET {} HTTP/1.1\r\n\r\n", request.uri());
    let bytes = line.len() + headers.sum::<usize>() + RESPONSE_HEAD + body.len();
    {
        let mut facts = chain.facts();
        let (count, all) = facts.traffic.entry(end.to_owned()).or_default();
        (*count, *all) = (*count + 1, *all + u64::try_from(bytes).unwrap());
    }
    while chain.facts().fault == Fault::Hangs {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (StatusCode::from_u16(status).unwrap(), body)
}

impl Facts {
    fn answer(&self, path: &str, query: &str) -> (u16, String) {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        let is_delegate = |key: &str| self.baker.is_some_and(|(own, _)| own.to_string() == key);
        // Who wants the rights listed replaces the access list, as the manual says.
        let list = if self.rights.is_some() { include_str!("../../../docs/watching.md") } else { access_list::DEFAULT };
        let (block, parts) = match parts.as_slice() {
            ["ping", ..] => ("", parts.as_slice()),
            _ if !access_list::allows(list, path) => return (401, String::new()),
            ["chains", "main", "blocks", block, rest @ ..] => (*block, rest),
            ["chains", "main", rest @ ..] => ("", rest),
            _ => return (404, String::new()),
        };
        let value = match (self.fault, parts) {
            (_, ["ping", "refused"]) => return (404, String::new()),
            (_, ["ping", _]) => return (200, self.pong.to_owned()),
            (Fault::Restarts, _) => return (503, String::new()),
            // Without optimization, serde would block the thread of the test for seconds.
            (Fault::Floods, _) => return (200, format!(r#"{{"validated":["{}"]}}"#, "0".repeat(10_000_000))),
            (Fault::NoJson, _) => return (200, "<html>".to_owned()),
            (_, ["header"]) => self.header(),
            (_, ["is_bootstrapped"]) => json!({ "bootstrapped": true, "sync_state": "synced" }),
            (_, ["mempool", "pending_operations"]) => self.pending(query),
            (_, ["helpers", "current_level"]) => json!({
                "level": self.level, "level_position": self.level, "cycle": self.level / CYCLE,
                "cycle_position": self.level % CYCLE, "expected_commitment": false,
            }),
            (_, ["context", "delegates", key, "participation"]) if is_delegate(key) => json!({
                "expected_cycle_activity": 100_800, "minimal_cycle_activity": 67_200,
                "missed_slots": self.missed * 7, "missed_levels": self.missed,
                "remaining_allowed_missed_slots": 33_579, "expected_attesting_rewards": "5000000",
            }),
            (_, ["context", "delegates", key, "denunciations"]) if is_delegate(key) => {
                vec![json!({ "misbehaviour": { "kind": "block" } }); self.denunciations].into()
            }
            (_, ["context", "delegates", key, "deactivated"]) if is_delegate(key) => self.is_deactivated.into(),
            (_, ["context", "delegates", _, "consensus_key"]) if let Some((active, pending)) = self.keys => {
                let pendings = Vec::from_iter(pending.map(|key| json!({ "cycle": 9, "pkh": key })));
                json!({ "active": { "pkh": active }, "pendings": pendings })
            }
            (_, ["votes", "current_period"]) => {
                let kind = if self.adoption.is_some() { "adoption" } else { "proposal" };
                json!({ "voting_period": { "index": 180, "kind": kind, "start_position": 0 }, "position": 7, "remaining": 14 * CYCLE })
            }
            (_, ["votes", "current_proposal"]) => json!(self.adoption),
            (_, ["operations", "0"]) if self.has_empty_blocks => json!([]),
            (_, ["helpers", "baking_rights"]) => {
                self.rights.iter().flatten().map(|level| json!({ "level": level })).collect()
            }
            (_, ["metadata"]) => {
                let is_made = self.made.contains(&block.parse().unwrap());
                let key = self
                    .baker
                    .filter(|_| is_made)
                    .map(|(_, key)| key.to_string())
                    .unwrap_or_else(|| "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU".to_owned());
                json!({ "baker_consensus_key": key, "balance_updates": "0".repeat(3000) })
            }
            (_, ["operations", "0"]) => {
                let (delegate, key) = self.baker.unzip();
                let committee = json!([{ "delegate": delegate, "consensus_pkh": key }]);
                json!([{ "contents": [{ "metadata": { "committee": committee } }] }])
            }
            _ => return (500, "[]".to_owned()),
        };
        (200, value.to_string())
    }

    fn header(&self) -> Value {
        let age_s = match self.fault {
            Fault::Lags => 60,
            Fault::Stuck => 3600,
            _ => 0,
        };
        let at_s = system_clock()().as_secs().cast_signed() - age_s;
        let chain = match self.fault {
            Fault::OtherChain => ChainId::MAINNET,
            _ => CHAIN,
        };
        json!({
            "chain_id": chain, "level": self.level, "timestamp": chrono::DateTime::from_timestamp(at_s, 0),
            "hashes_and_signature": "0".repeat(750),
        })
    }

    fn pending(&self, query: &str) -> Value {
        let shown = self.mempool.iter().filter(|(key, last, _)| {
            let is_source = query.contains(&format!("source={key}"));
            is_source && *last >= self.level && self.fault != Fault::NoMempool
        });
        let shown: Vec<_> = shown.map(|(.., operation)| operation).collect();
        json!({
            "validated": shown, "refused": [], "outdated": [], "branch_refused": [], "branch_delayed": [],
            "unprocessed": [],
        })
    }
}
