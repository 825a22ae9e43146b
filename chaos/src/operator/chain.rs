//! The lab's chain. Its blocks contain the attestations that the baker obtained through HAProxy.

use std::collections::BTreeSet;
use std::io;
use std::net::TcpListener;
use std::time::Instant;

use parking_lot::Mutex;
use serde_json::json;
use test_kit::octez_node::{Facts, MockOctezNode};
use tezos::{ChainId, PublicKeyHash};

/// The level at the start of a run.
pub(super) const FIRST_LEVEL: u32 = 8_000_000;

/// The address of the baker host, which also runs the mock octez-node.
pub(super) const HOST: &str = "10.0.0.10";

/// A chain that advances one level per second, unless the test skips ahead.
#[derive(Debug)]
pub(super) struct Chain {
    key: PublicKeyHash,
    node: MockOctezNode,
    attested: Mutex<BTreeSet<u32>>,
}

impl Chain {
    pub(super) fn start(key: PublicKeyHash) -> io::Result<Self> {
        let mut facts = Facts::new(ChainId::MAINNET, FIRST_LEVEL);
        facts.growing_since = Some(Instant::now());
        facts.unstubbed_status = Some(404);
        facts.keep_alive = false;

        let node = MockOctezNode::start_on(TcpListener::bind((HOST, 8732))?, facts);
        node.stub(
            &format!("{key}/consensus_key"),
            json!({ "active": { "pkh": key } }),
        );
        node.stub("pending_operations", json!({ "validated": [] }));
        node.stub("operations/0", json!([]));

        Ok(Self {
            key,
            node,
            attested: Mutex::default(),
        })
    }

    pub(super) fn level(&self) -> u32 {
        self.node.facts().head_level()
    }

    pub(super) fn skip_level(&self) {
        let mut facts = self.node.facts();
        facts.level = facts.level.saturating_add(1);
    }

    /// Includes the baker's attestation for `level` in the following block.
    pub(super) fn attest(&self, level: u32) {
        let operations = json!([{ "contents": [{ "metadata": { "consensus_key": self.key } }] }]);
        self.node.stub(
            &format!("blocks/{}/operations/0", level.saturating_add(1)),
            operations,
        );
        self.attested.lock().insert(level);
    }

    pub(super) fn attestations_since(&self, level: u32) -> usize {
        self.attested.lock().range(level..).count()
    }
}
