//! The fixture for chain monitor tests: a cluster with one key, a mock octez-node, and a copy of
//! the secret key for playing a second signer.

use std::path::PathBuf;

use cli::dev::config::Plan;
use cli::dev::message::consensus;
use cli::dev::process::NodeProcess;
use node::admin::KeyPolicyReport;
use node::config::PasswordSource;
use serde_json::json;
use status::Status;
use status::phrasing::capitalize;
use test_kit::octez_node::MockOctezNode;
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey, SecretKey};

use crate::support::raw;
use crate::support::world::{CHAIN, PATIENCE, World, level_round, plan, quorate};

/// The last path segment of a mempool request.
pub(crate) const MEMPOOL_RPC: &str = "pending_operations";

/// The last path segment of a request for a block's consensus operations.
pub(crate) const BLOCK_RPC: &str = "0";

/// Plans a cluster without keys that polls `chain`. `more` is appended to each `node.toml`.
pub(crate) fn monitoring_plan(chain: &MockOctezNode, interval_ms: u64, more: &str) -> Plan {
    let head = chain.head();
    let settings =
        format!("octez_node = \"{head}\"\ntimes.witness_interval_ms = {interval_ms}\n{more}");
    Plan {
        settings: settings.leak(),
        ..plan(&[])
    }
}

/// Writes key files into a stopped node's data directory.
pub(crate) fn store_keys(node: &NodeProcess, secrets: &[SecretKey]) {
    let password = PasswordSource::File(node.dir.join("../password"));
    for secret in secrets {
        let encrypted = secret.encrypt(password.read().unwrap().as_bytes()).unwrap();
        let dir = node.data_dir().join("keys");
        node::keys::file::write(&dir, secret.public_key(), &encrypted).unwrap();
    }
}

pub(crate) fn preattestation(key: &PublicKey, level: u32, content: u64) -> Vec<u8> {
    let at = level_round(level, 0);
    consensus(key.curve(), Kind::Preattestation, CHAIN, at, content)
}

pub(crate) struct Bakery {
    pub(crate) world: World,
    pub(crate) chain: MockOctezNode,
    pub(crate) secret: SecretKey,
    pub(crate) key: PublicKey,
    pub(crate) hash: String,
}

impl Bakery {
    /// Starts a cluster whose chain monitor runs 50 times faster than usual, so a minute takes 1.2
    /// seconds. `$URL` in `settings` stands for the mock's URL.
    pub(crate) async fn start(curve: Curve, level: u32, settings: &str) -> Self {
        Self::start_with(quorate().into(), curve, level, settings).await
    }

    /// Like [`Self::start`], but the nodes run `program`.
    pub(crate) async fn start_with(
        program: PathBuf,
        curve: Curve,
        level: u32,
        settings: &str,
    ) -> Self {
        let chain = MockOctezNode::start(CHAIN, level);
        let secrets = [SecretKey::generate(curve).unwrap()];
        let plan = Plan {
            program,
            ..monitoring_plan(&chain, 100, &settings.replace("$URL", &chain.url))
        };
        let world = World::create(plan, |node| store_keys(node, &secrets)).await;

        let [secret] = secrets;
        let key = secret.public_key().clone();
        Self {
            hash: key.hash().to_string(),
            world,
            chain,
            secret,
            key,
        }
    }

    /// Starts a cluster whose key has attested its first level, and whose misses are being counted.
    pub(crate) async fn attesting(level: u32) -> Self {
        let bakery = Self::start(Curve::Ed25519, level, "").await;
        let hash = bakery.key.hash();
        bakery.chain.facts().baker = Some((hash, hash));
        bakery.chain.facts().keys = Some((hash, None));
        bakery
            .enroll(&["--chain", &format!("{CHAIN}={level}")])
            .await;

        // That attestation ends a gap, which must be read before a test disturbs the mock.
        let blocks_read = bakery.chain.requests(BLOCK_RPC);
        bakery.bake(level, &[Kind::Attestation]).await;
        bakery.wait_for_look_back(blocks_read).await;
        bakery
            .status(1, |status| {
                status.keys.iter().any(|key| key.missed.is_some())
            })
            .await;
        bakery
    }

    /// Makes the chain report this many expected and missed attestation slots for the cycle.
    pub(crate) fn set_participation(&self, expected: u32, missed_slots: u32) {
        let participation = json!({
            "expected_cycle_activity": expected,
            "minimal_cycle_activity": expected * 2 / 3,
            "missed_slots": missed_slots,
            "missed_levels": 0,
        });
        self.chain.stub("participation", participation);
    }

    /// Runs `quorate key` with this key. Returns whether it succeeded, and its output.
    pub(crate) async fn key(&self, command: &str, options: &[&str]) -> (bool, String) {
        let args = [&["key", command, &self.hash, "--yes"], options].concat();
        self.world.run_command(2, &args).await
    }

    pub(crate) async fn enroll(&self, options: &[&str]) {
        // The mock's baker attests in every block, which until now would mean another signer.
        let had_empty_blocks = std::mem::replace(&mut self.chain.facts().has_empty_blocks, true);
        let (succeeded, output) = self.key("enroll", options).await;
        self.chain.facts().has_empty_blocks = had_empty_blocks;
        assert!(succeeded, "{output}");
    }

    /// Moves the chain to `level`, and puts another signer's preattestation in the mempool.
    pub(crate) fn other_signs(&self, level: u32) {
        let bytes = preattestation(&self.key, level, 1);
        let signature = self.secret.sign(&bytes);

        let mut facts = self.chain.facts();
        facts.level = level;
        facts.inject(self.key.hash(), &bytes, &signature);
    }

    /// Moves the chain to `level`, and has the cluster sign one message of each kind.
    pub(crate) async fn bake(&self, level: u32, kinds: &[Kind]) {
        self.chain.facts().level = level;
        for kind in kinds {
            let bytes = consensus(self.key.curve(), *kind, CHAIN, level_round(level, 0), 0);
            let signed = self
                .world
                .sign_with_retry(&[1, 2, 3], &self.key, &bytes)
                .await;
            let signature = signed.signature();
            if *kind == Kind::Preattestation {
                self.chain
                    .facts()
                    .inject(self.key.hash(), &bytes, &signature);
            }
        }
    }

    pub(crate) async fn policy(&self) -> KeyPolicyReport {
        let mut reports = self.world.cluster.key_reports(1).await.unwrap();
        reports.remove(0).enrolled.unwrap()
    }

    /// Waits until the status of a node is as expected.
    pub(crate) async fn status(&self, id: u64, predicate: impl Fn(&Status) -> bool) -> Status {
        let poll = || async {
            let status = self
                .world
                .cluster
                .status(id)
                .await
                .map_err(|error| error.to_string())?;
            if predicate(&status) {
                Ok(status)
            } else {
                Err(format!("{status:#?}"))
            }
        };
        wait_for("the status", PATIENCE, poll).await.unwrap()
    }

    /// Waits until `cluster status` and the status page contain `text` on every node.
    pub(crate) async fn wait_for_text(&self, text: &str) {
        for id in 1..=3 {
            let poll = || async {
                let (_, status) = self.world.run_command(id, &["cluster", "status"]).await;
                let page = self.get(id, "/").await.body;

                for output in [status, page] {
                    if !output.contains(text) && !output.contains(&capitalize(text)) {
                        return Err(output);
                    }
                }
                Ok(())
            };
            wait_for(text, PATIENCE, poll).await.unwrap();
        }
    }

    pub(crate) async fn get(&self, id: u64, path: &str) -> raw::Response {
        raw::exchange(self.world.node(id).ports().ops, &raw::get(path)).await
    }

    /// Waits until the leader has processed the current mempool. Polls don't overlap, so a new
    /// request proves that the previous one has been handled.
    pub(crate) async fn wait_for_mempool_polls(&self) {
        self.chain.wait_for_requests(MEMPOOL_RPC, 3).await;
    }

    /// Waits until the leader has read ten blocks beyond the first `blocks_read`, and shared the result.
    pub(crate) async fn wait_for_look_back(&self, blocks_read: u64) {
        let has_read = || async { self.chain.requests(BLOCK_RPC) >= blocks_read + 10 };
        wait_for("the look-back", PATIENCE, has_read).await.unwrap();
        self.wait_for_mempool_polls().await;
    }

    pub(crate) async fn restart_all(&mut self) {
        self.world.restart_with(|_node| {}).await;
    }
}
