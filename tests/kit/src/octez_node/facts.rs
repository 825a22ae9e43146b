//! The mock's state, and the RPC responses derived from it. They have the fields and sizes of real
//! responses.

use std::collections::BTreeMap;
use std::time::{Instant, UNIX_EPOCH};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tezos::{ChainId, Curve, PublicKeyHash, Signature};

use super::access_list::{self, DEFAULT_ACCESS_LIST};

/// The number of levels in a Mainnet cycle.
pub const CYCLE: u32 = 14_400;

/// The last protocol that registers keys with the plain proof of possession.
pub const PROTOCOL_026: &str = "PtUSHuaiA2pg9vB3Lruk6qkuvu55J41qxECxUuNRXj3HDFmykQy";
/// The first protocol whose proofs cover the chain and the baker.
pub const PROTOCOL_027: &str = "PtViennaBpBo7SqMhW2PbXBeBDnKS4QyyaBb3pQNkAx86WL8Ezc";

const BLOCKS_PER_COMMITMENT: u32 = 112;

/// How the node misbehaves.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// Works normally.
    None,
    /// Holds back responses until the fault is cleared.
    Hangs,
    /// Responds with status 503.
    Restarts,
    /// Responds with 10 MB of JSON.
    Floods,
    /// Responds with HTML.
    NoJson,
    /// Claims to be on Mainnet.
    OtherChain,
    /// Reports an empty mempool.
    NoMempool,
    /// Reports a head that is a minute old.
    Lags,
    /// Reports a head that is an hour old.
    Stuck,
}

/// Everything that determines the node's responses.
#[derive(Debug)]
pub struct Facts {
    /// The level of the head, not counting growth from `growing_since`.
    pub level: u32,
    /// If set, the chain grows by one level per second from this moment on.
    pub growing_since: Option<Instant>,
    /// The current fault. Stubs are only affected by [`Fault::Hangs`].
    pub fault: Fault,
    /// Text containing the `GET` rules of the RPC access list. Other RPCs fail with status 401.
    pub access_list: &'static str,
    /// If set, requests other than the header, the sync status and stubs fail with this status.
    pub unstubbed_status: Option<u16>,
    /// Whether connections stay open after a response.
    pub keep_alive: bool,
    /// The only delegate, and its consensus key.
    pub baker: Option<(PublicKeyHash, PublicKeyHash)>,
    /// A number of misses that is reported for every block, so it can't be traced to any level.
    pub missed: u32,
    /// Further missed levels. As on a real chain, each is counted from the following block on,
    /// until the last block of the cycle resets the count.
    pub missed_at: Vec<u32>,
    /// The delegate's attested and attestable DAL slots. If unset, that RPC fails.
    pub dal_slots: Option<(u32, u32)>,
    /// The blocks below this level have been pruned.
    pub oldest_block: u32,
    /// The blocks below this level have no metadata, as after a snapshot import.
    pub oldest_metadata: u32,
    /// User-activated upgrades: the outgoing protocol's last level, and its replacement.
    pub upgrades: Vec<(u32, &'static str)>,
    /// Whether the delegate is deactivated.
    pub is_deactivated: bool,
    /// The delegate's active and pending consensus keys. If unset, that RPC fails.
    pub keys: Option<(PublicKeyHash, Option<PublicKeyHash>)>,
    /// The protocol of the head. If unset, the header has none.
    pub protocol: Option<&'static str>,
    /// The protocol that is being adopted.
    pub adoption: Option<&'static str>,
    /// Whether blocks contain no attestations.
    pub has_empty_blocks: bool,
    /// The response body for a monitoring ping.
    pub pong: &'static str,
    /// How many times the delegate has been denounced.
    pub denunciations: usize,
    /// The levels at which the delegate has baking rights. The default access list hides them.
    pub rights: Vec<u32>,
    /// The levels that the delegate has baked.
    pub baked: Vec<u32>,
    /// The levels whose seed nonce hasn't been revealed. If unset, the RPCs for nonces and constants
    /// fail.
    pub unrevealed_nonces: Option<Vec<u32>>,
    /// The request count and the bytes in both directions, by last path segment.
    pub traffic: BTreeMap<String, (u64, u64)>,
    pub(super) chain: ChainId,
    /// Fixed response bodies, by path suffix.
    pub(super) stubs: BTreeMap<String, String>,
    /// Preattestations, each with its claimed signer and the last level at which it is visible.
    mempool: Vec<(PublicKeyHash, u32, Value)>,
}

impl Facts {
    /// Describes a healthy, synced node without delegates.
    pub fn new(chain: ChainId, level: u32) -> Self {
        Self {
            level,
            growing_since: None,
            fault: Fault::None,
            access_list: DEFAULT_ACCESS_LIST,
            unstubbed_status: None,
            keep_alive: true,
            baker: None,
            missed: 0,
            missed_at: Vec::new(),
            dal_slots: None,
            oldest_block: 0,
            oldest_metadata: 0,
            upgrades: Vec::new(),
            is_deactivated: false,
            keys: None,
            protocol: Some(PROTOCOL_026),
            adoption: None,
            has_empty_blocks: false,
            pong: "",
            denunciations: 0,
            rights: Vec::new(),
            baked: Vec::new(),
            unrevealed_nonces: None,
            traffic: BTreeMap::new(),
            chain,
            stubs: BTreeMap::new(),
            mempool: Vec::new(),
        }
    }

    /// Returns the current level of the head.
    pub fn head_level(&self) -> u32 {
        let growth = self
            .growing_since
            .map_or(0, |start| start.elapsed().as_secs());
        self.level + u32::try_from(growth).unwrap()
    }

    /// Adds a signed preattestation to the mempool, where it stays for its level and the next.
    pub fn inject(&mut self, key: PublicKeyHash, bytes: &[u8], signature: &Signature) {
        // The message ends with the level, the round and the 32-byte payload hash.
        let (start, end) = bytes.split_at(bytes.len() - 40);
        let number = |at: usize| u32::from_be_bytes(end[at..at + 4].try_into().unwrap());

        // Octez uses the generic `sig` prefix for everything but BLS.
        let signature = match key.curve() {
            Curve::Bls12_381 => signature.to_string(),
            Curve::Ed25519 | Curve::Secp256k1 | Curve::P256 => {
                base58(&[0x04, 0x82, 0x2b], signature.as_raw())
            }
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

        let level = self.head_level();
        self.mempool.retain(|(_, last, _)| *last >= level);
        let last = number(0).max(level) + 1;
        self.mempool.push((key, last, operation));
    }

    pub(super) fn answer(&self, path: &str, query: &str) -> (u16, String) {
        if !path.starts_with("/ping/") && !access_list::allows(self.access_list, path) {
            return (401, String::new());
        }

        let stubs = self
            .stubs
            .iter()
            .filter(|(suffix, _)| path.ends_with(*suffix));
        if let Some((_, body)) = stubs.max_by_key(|(suffix, _)| suffix.len()) {
            return (200, body.clone());
        }

        let is_always_served = path.ends_with("/header") || path.ends_with("/is_bootstrapped");
        match self.unstubbed_status {
            Some(status) if !is_always_served => (status, "[]".to_owned()),
            _ => self.simulate(path, query),
        }
    }

    fn simulate(&self, path: &str, query: &str) -> (u16, String) {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        let (block, parts) = match parts.as_slice() {
            ["ping" | "config", ..] => ("", parts.as_slice()),
            ["chains", "main", "blocks", block, rest @ ..] => (*block, rest),
            ["chains", "main", rest @ ..] => ("", rest),
            _ => return (404, String::new()),
        };
        if block
            .parse()
            .is_ok_and(|level: u32| level < self.oldest_block)
        {
            return (404, String::new());
        }

        let lacks_metadata = block
            .parse()
            .is_ok_and(|level: u32| level < self.oldest_metadata);
        let is_delegate = |key: &str| self.baker.is_some_and(|(own, _)| own.to_string() == key);
        let value = match (self.fault, parts) {
            (_, ["ping", "refused"]) => return (404, String::new()),
            (_, ["ping", _]) => return (200, self.pong.to_owned()),
            (Fault::Restarts, _) => return (503, String::new()),
            // Without optimization, serde would take seconds to build this.
            (Fault::Floods, _) => {
                return (
                    200,
                    format!(r#"{{"validated":["{}"]}}"#, "0".repeat(10_000_000)),
                );
            }
            (Fault::NoJson, _) => return (200, "<html>".to_owned()),
            (_, ["metadata"]) if lacks_metadata => {
                let error = json!([{ "kind": "permanent", "id": "store.metadata_not_found" }]);
                return (500, error.to_string());
            }
            (_, ["operations", "0"]) if lacks_metadata => {
                json!([{ "contents": [{ "kind": "attestation" }] }])
            }
            (_, ["header"]) => self.header(),
            (_, ["is_bootstrapped"]) => json!({ "bootstrapped": true, "sync_state": "synced" }),
            (_, ["mempool", "pending_operations"]) => self.pending(query),
            (_, ["helpers", "current_level"]) => json!({
                "level": self.head_level(),
                "level_position": self.head_level(),
                "cycle": self.head_level() / CYCLE,
                "cycle_position": self.head_level() % CYCLE,
                "expected_commitment": false,
            }),
            (_, ["config", "network", "user_activated_protocol_overrides"]) => json!([]),
            (_, ["config", "network", "user_activated_upgrades"]) => self
                .upgrades
                .iter()
                .map(|(level, hash)| json!({ "level": level, "replacement_protocol": hash }))
                .collect(),
            (_, ["context", "delegates", key, "participation"]) if is_delegate(key) => {
                self.participation(block)
            }
            (_, ["context", "delegates", _, "dal_participation"])
                if let Some((attested, attestable)) = self.dal_slots =>
            {
                json!({
                    "delegate_attested_dal_slots": attested,
                    "delegate_attestable_dal_slots": attestable,
                })
            }
            (_, ["context", "delegates", key, "denunciations"]) if is_delegate(key) => {
                vec![json!({ "misbehaviour": { "kind": "block" } }); self.denunciations].into()
            }
            (_, ["context", "delegates", key, "deactivated"]) if is_delegate(key) => {
                self.is_deactivated.into()
            }
            (_, ["context", "delegates", _, "consensus_key"])
                if let Some((active, pending)) = self.keys =>
            {
                let pendings = Vec::from_iter(pending.map(|key| json!({ "cycle": 9, "pkh": key })));
                json!({ "active": { "pkh": active }, "pendings": pendings })
            }
            (_, ["context", "constants"]) if self.unrevealed_nonces.is_some() => json!({
                "blocks_per_cycle": CYCLE,
                "blocks_per_commitment": BLOCKS_PER_COMMITMENT,
                "nonce_revelation_threshold": 400,
                "minimal_block_delay": "6",
                "minimal_stake": "6000000000",
            }),
            (_, ["context", "nonces", level]) if let Some(unrevealed) = &self.unrevealed_nonces => {
                nonce(level.parse().unwrap(), block.parse().unwrap(), unrevealed)
            }
            (_, ["votes", "current_period"]) => {
                let kind = if self.adoption.is_some() {
                    "adoption"
                } else {
                    "proposal"
                };
                json!({
                    "voting_period": { "index": 180, "kind": kind, "start_position": 0 },
                    "position": 7,
                    "remaining": 14 * CYCLE,
                })
            }
            (_, ["votes", "current_proposal"]) => json!(self.adoption),
            (_, ["operations", "0"]) if self.has_empty_blocks => json!([]),
            (_, ["helpers", "baking_rights"]) => self
                .rights
                .iter()
                .map(|level| json!({ "level": level }))
                .collect(),
            (_, ["metadata"]) => {
                let is_baked = self.baked.contains(&block.parse().unwrap());
                let stranger = "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU".parse().unwrap();
                let (baker, key) = self
                    .baker
                    .filter(|_| is_baked)
                    .unwrap_or((stranger, stranger));
                json!({ "baker": baker, "baker_consensus_key": key, "balance_updates": "0".repeat(3000) })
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

    fn participation(&self, block: &str) -> Value {
        let block = block.parse().unwrap_or_else(|_| self.head_level());
        let counted = self
            .missed_at
            .iter()
            .filter(|level| **level < block && (**level + 1) / CYCLE == (block + 1) / CYCLE);
        let missed = self.missed + u32::try_from(counted.count()).unwrap();

        json!({
            "expected_cycle_activity": 100_800, "minimal_cycle_activity": 67_200,
            "missed_slots": missed * 7, "missed_levels": missed,
            "remaining_allowed_missed_slots": 33_579, "expected_attesting_rewards": "5000000",
        })
    }

    fn header(&self) -> Value {
        let age_s = match self.fault {
            Fault::Lags => 60,
            Fault::Stuck => 3600,
            Fault::None
            | Fault::Hangs
            | Fault::Restarts
            | Fault::Floods
            | Fault::NoJson
            | Fault::OtherChain
            | Fault::NoMempool => 0,
        };
        let at_s = UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() - age_s;

        let chain = if self.fault == Fault::OtherChain {
            ChainId::MAINNET
        } else {
            self.chain
        };
        json!({
            "protocol": self.protocol,
            "chain_id": chain,
            "level": self.head_level(),
            "timestamp": jiff::Timestamp::from_second(at_s).unwrap(),
            "hashes_and_signature": "0".repeat(750),
        })
    }

    fn pending(&self, query: &str) -> Value {
        let shown = self.mempool.iter().filter(|(key, last, _)| {
            let is_source = query.contains(&format!("source={key}"));
            is_source && *last >= self.head_level() && self.fault != Fault::NoMempool
        });
        let shown: Vec<_> = shown.map(|(.., operation)| operation).collect();
        json!({
            "validated": shown, "refused": [], "outdated": [], "branch_refused": [], "branch_delayed": [],
            "unprocessed": [],
        })
    }
}

/// As in protocol 025, a cycle's nonces are kept until the last block of the next one.
fn nonce(level: u32, block: u32, unrevealed: &[u32]) -> Value {
    let has_commitment = level % CYCLE % BLOCKS_PER_COMMITMENT == BLOCKS_PER_COMMITMENT - 1;
    if !has_commitment || level > block || level / CYCLE + 1 < (block + 1) / CYCLE {
        return json!({});
    }
    if level / CYCLE == block / CYCLE || unrevealed.contains(&level) {
        return json!({ "hash": base58(&[0x45, 0xdc, 0xa9], &[0x4e; 32]) });
    }
    json!({ "nonce": "4e".repeat(32) })
}

fn base58(prefix: &[u8], data: &[u8]) -> String {
    let body = [prefix, data].concat();
    let checksum = Sha256::digest(Sha256::digest(&body));
    bs58::encode([&body, &checksum[..4]].concat()).into_string()
}
