//! A stand-in for the octez-node. Its blocks show what the baker got through HAProxy. Its mempool is empty.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use raft_store::replica::system_clock;
use serde_json::{Value, json};
use tezos::{ChainId, PublicKeyHash};

use super::http::TIMEOUT;

/// The level at the start of a run.
pub(super) const FIRST_LEVEL: u32 = 8_000_000;

/// The address of the baker's machine, which has the octez-node too.
pub(super) const HOST: &str = "10.0.0.10";

/// A chain with one level a second. The operator can skip levels.
#[derive(Debug)]
pub(super) struct Chain {
    key: PublicKeyHash,
    began: Instant,
    skipped: AtomicU32,
    pub(super) attested: Mutex<BTreeSet<u32>>,
}

impl Chain {
    pub(super) fn new(key: PublicKeyHash) -> Self {
        Self { key, began: Instant::now(), skipped: AtomicU32::new(0), attested: Mutex::default() }
    }

    pub(super) fn level(&self) -> u32 {
        let seconds = u32::try_from(self.began.elapsed().as_secs()).unwrap_or(u32::MAX);
        let skipped = self.skipped.load(Ordering::Relaxed);
        FIRST_LEVEL.saturating_add(seconds).saturating_add(skipped)
    }

    pub(super) fn skip_level(&self) {
        self.skipped.fetch_add(1, Ordering::Relaxed);
    }

    /// Answers requests until the process ends.
    pub(super) fn serve(&self, listener: &TcpListener) {
        std::thread::scope(|scope| {
            for mut client in listener.incoming().flatten() {
                // A machine may lose its cable in the middle of a request.
                scope.spawn(move || {
                    client.set_read_timeout(Some(TIMEOUT)).ok();
                    let lines = BufReader::new(&client).lines().map_while(Result::ok);
                    let request: String = lines.take_while(|line| !line.is_empty()).collect();
                    let answer = request.split([' ', '?']).nth(1).and_then(|path| self.answer(path));
                    let (status, body) = answer.map_or((404, Value::Null), |body| (200, body));
                    let response = format!("HTTP/1.0 {status} \r\n\r\n{body}");
                    client.write_all(response.as_bytes()).ok();
                });
            }
        });
    }

    fn answer(&self, path: &str) -> Option<Value> {
        let (key, parts) = (self.key.to_string(), path.split('/').collect::<Vec<_>>());
        Some(match *parts {
            [.., "head", "header"] => {
                let now = chrono::DateTime::from_timestamp(system_clock()().as_secs().cast_signed(), 0);
                json!({ "chain_id": ChainId::MAINNET, "level": self.level(), "timestamp": now })
            }
            [.., "is_bootstrapped"] => json!({ "bootstrapped": true, "sync_state": "synced" }),
            [.., baker, "consensus_key"] if baker == key => json!({ "active": { "pkh": key } }),
            [.., "mempool", _] => json!({ "validated": [] }),
            [.., "blocks", block, "operations", "0"] => {
                let level = block.parse::<u32>().ok()?.saturating_sub(1);
                match self.attested.lock().contains(&level) {
                    true => json!([{ "contents": [{ "metadata": { "consensus_key": key } }] }]),
                    false => json!([]),
                }
            }
            _ => return None,
        })
    }
}
