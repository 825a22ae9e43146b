//! The main test fixture: a cluster of three real node processes in a temporary directory.
//!
//! Signatures requested through [`World`] pass through a [`Checker`], so each test that uses it
//! also checks for double signing.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cli::dev::cluster::Cluster;
use cli::dev::config::{self, Plan};
use cli::dev::deadline::Deadline;
use cli::dev::message::consensus;
use cli::dev::process::NodeProcess;
use client::{Client, ClientError};
use rules::NodeId;
use tempfile::TempDir;
use test_kit::wait_for;
use tezos::{ChainId, Curve, Kind, Level, LevelRound, PublicKey, Round, Signature};

use crate::support::checker::Checker;
use crate::support::raw;

pub(crate) const CHAIN: ChainId = ChainId(*b"test");

pub(crate) const CURVES: [Curve; 4] = [
    Curve::Ed25519,
    Curve::Secp256k1,
    Curve::P256,
    Curve::Bls12_381,
];

/// How long a test waits for an expected event.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) checker: Arc<Checker>,
    level: u32,
    // **Invariant:** the directory is dropped after the cluster.
    dir: TempDir,
}

/// The result of a request.
#[derive(Debug)]
pub(crate) enum Outcome {
    Signed(Signature),
    /// Refused, with the HTTP status and the error message.
    Refused(u16, String),
    /// No node was able to sign or refuse, so the request can be retried.
    Failure(#[expect(dead_code, reason = "read when a test fails and shows it")] String),
}

impl Outcome {
    pub(crate) fn signature(self) -> Signature {
        match self {
            Self::Signed(signature) => signature,
            other => panic!("not signed: {other:?}"),
        }
    }

    /// Returns the error message of a response with status 409.
    pub(crate) fn conflict(self) -> String {
        match self {
            Self::Refused(409, message) => message,
            other => panic!("not refused with 409: {other:?}"),
        }
    }
}

impl World {
    pub(crate) async fn of(curves: &[Curve]) -> Self {
        Self::create(plan(curves), |_node| {}).await
    }

    /// Starts a cluster. `settings` are lines for every `node.toml`.
    pub(crate) async fn with(curves: &[Curve], settings: &'static str) -> Self {
        Self::create(
            Plan {
                settings,
                ..plan(curves)
            },
            |_node| {},
        )
        .await
    }

    /// Adds `settings` only after the keys are enrolled, which a broken `octez_node` would prevent.
    pub(crate) async fn with_later(curves: &[Curve], settings: &str) -> Self {
        let mut world = Self::of(curves).await;
        world
            .restart_with(|node| config::write(node, settings, "").unwrap())
            .await;
        world
    }

    /// Restarts all nodes, and calls `prepare` for each while it is stopped.
    pub(crate) async fn restart_with(&mut self, prepare: impl Fn(&NodeProcess)) {
        for id in 1..=3 {
            self.kill(id);
        }
        for id in 1..=3 {
            prepare(self.node(id));
            self.start(id);
        }
        self.ready().await;
    }

    /// Starts a cluster for a test that depends on a particular signature mode.
    pub(crate) async fn in_mode(curves: &[Curve], signatures: &'static str) -> Self {
        Self::create(
            Plan {
                signatures: Some(signatures),
                ..plan(curves)
            },
            |_node| {},
        )
        .await
    }

    /// Starts a cluster in a new directory. Calls `prepare` for each node before it starts.
    pub(crate) async fn create(plan: Plan, prepare: impl Fn(&NodeProcess)) -> Self {
        let mut world = Self::stopped(plan, |_dir| {}).await;
        world.cluster.nodes().iter().for_each(prepare);

        let started = world.cluster.start().await;
        started.unwrap_or_else(|error| panic!("{error}"));
        world
    }

    /// Creates a cluster without starting it. `fill` can populate the directory first, and the
    /// files that it writes are kept.
    pub(crate) async fn stopped(plan: Plan, fill: impl FnOnce(&Path)) -> Self {
        if !plan.tokens.is_empty() {
            test_kit::require_some("SoftHSM", shim_faults::softhsm());
        }

        let dir = directory();
        fill(dir.path());
        let plan = Plan {
            dir: dir.path().canonicalize().unwrap(),
            ..plan
        };

        let created = Cluster::create(&plan).await;
        Self {
            cluster: created.unwrap_or_else(|error| panic!("{error}")),
            checker: Arc::default(),
            level: 1,
            dir,
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn key(&self, curve: Curve) -> PublicKey {
        let mut keys = self.cluster.keys().iter();
        keys.find(|key| key.curve() == curve).unwrap().clone()
    }

    /// Returns a level and round above all earlier ones.
    pub(crate) fn next_level_round(&mut self) -> LevelRound {
        let level_round = level_round(self.level, 0);
        self.level += 1;
        level_round
    }

    pub(crate) fn client(&self, ids: &[u64]) -> Client {
        self.cluster.client(ids).unwrap()
    }

    pub(crate) fn node(&self, id: u64) -> &NodeProcess {
        let mut nodes = self.cluster.nodes().iter();
        nodes.find(|node| node.id() == id).unwrap()
    }

    pub(crate) fn port(&self, id: u64) -> u16 {
        self.node(id).ports().signer
    }

    pub(crate) async fn leader(&self) -> u64 {
        self.cluster.leader().await.unwrap()
    }

    /// Returns every node except the leader, whether or not it is running.
    pub(crate) async fn followers(&self) -> Vec<u64> {
        let leader = self.leader().await;
        (1..=3).filter(|id| *id != leader).collect()
    }

    pub(crate) fn kill(&mut self, id: u64) {
        self.cluster.node(id).unwrap().kill().unwrap();
    }

    pub(crate) fn start(&mut self, id: u64) {
        self.cluster.node(id).unwrap().start().unwrap();
    }

    pub(crate) async fn ready(&mut self) {
        self.cluster.wait_until_ready().await.unwrap();
    }

    /// Requests a signature from these nodes, without retrying after a failure.
    pub(crate) async fn try_sign(&self, ids: &[u64], key: &PublicKey, message: &[u8]) -> Outcome {
        try_sign(&self.client(ids), &self.checker, key, message).await
    }

    /// Retries a request until one of these nodes signs or refuses it.
    pub(crate) async fn sign_with_retry(
        &self,
        ids: &[u64],
        key: &PublicKey,
        message: &[u8],
    ) -> Outcome {
        sign_with_retry(&self.client(ids), &self.checker, key, message).await
    }

    /// Runs a `quorate` command that must succeed, and returns its output.
    pub(crate) async fn quorate(&self, id: u64, args: &[&str]) -> String {
        let result = self.node(id).run(args).await;
        result.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs a `quorate` command. Returns whether it succeeded, and its stdout followed by its
    /// stderr.
    pub(crate) async fn run_command(&self, id: u64, args: &[&str]) -> (bool, String) {
        let output = tokio::process::Command::new(quorate())
            .args(args)
            .arg("--config")
            .arg(self.node(id).config())
            .output()
            .await
            .unwrap();

        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    }

    /// Simulates unplugging a node's SoftHSM token, or plugging it back in.
    pub(crate) fn set_token_unplugged(&self, id: u64, unplugged: bool) {
        let tokens = self.node(id).dir.join("tokens");
        let hidden = tokens.with_extension("away");
        if unplugged {
            std::fs::rename(tokens, hidden).unwrap();
        } else {
            std::fs::rename(hidden, tokens).unwrap();
        }
    }

    /// Waits until a node reports that it can sign with these keys.
    pub(crate) async fn wait_until_can_sign(&self, id: u64, keys: &[PublicKey]) {
        let poll = || async {
            let status = self.cluster.status(id).await;
            let nodes = status.map_err(|error| error.to_string())?.facts.nodes;
            let own = nodes.iter().find(|node| node.id == NodeId(id)).unwrap();

            let can_sign = |key: &PublicKey| own.can_sign.get(&key.hash()) == Some(&true);
            if !keys.iter().all(can_sign) {
                return Err(format!("node {id} reports {:?}", own.can_sign));
            }
            Ok(())
        };

        // A process that hangs while it connects is replaced after 20 s.
        let limit = PATIENCE * 2;
        wait_for("a node to sign with its keys", limit, poll)
            .await
            .unwrap();
    }

    /// Waits until a node's watermark of this key and kind has reached a level and round.
    pub(crate) async fn wait_for_watermark(
        &self,
        id: u64,
        key: &PublicKey,
        kind: Kind,
        level_round: LevelRound,
    ) {
        let poll = || async {
            let reports = self
                .cluster
                .key_reports(id)
                .await
                .map_err(|error| error.to_string())?;
            let report = reports.into_iter().find(|report| report.public_key == *key);
            let watermarks = report
                .and_then(|report| report.enrolled)
                .map(|enrolled| enrolled.watermarks);

            let reached = watermarks.iter().flatten().any(|watermark| {
                watermark.chain == CHAIN
                    && watermark.kind == kind
                    && LevelRound::new(watermark.level, watermark.round) >= level_round
            });
            if reached {
                Ok(())
            } else {
                Err(format!("node {id} has {watermarks:?}"))
            }
        };

        wait_for("the watermark", PATIENCE, poll).await.unwrap();
    }
}

impl Drop for World {
    /// Prints the end of the nodes' logs if the test failed, because the directory is deleted.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        self.cluster.nodes().iter().for_each(print_log);
    }
}

/// Plans a cluster of this build, with key files. [`World::create`] chooses its directory.
pub(crate) fn plan(curves: &[Curve]) -> Plan {
    Plan {
        dir: PathBuf::new(),
        program: PathBuf::from(quorate()),
        signer_port: 0,
        curves: curves.to_vec(),
        signatures: None,
        role: None,
        tokens: Vec::new(),
        settings: "",
    }
}

/// Prints the end of a node's log.
pub(crate) fn print_log(node: &NodeProcess) {
    let log = std::fs::read_to_string(node.log()).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    let tail = lines[lines.len().saturating_sub(40)..].join("\n");
    println!("--- end of node {}'s log:\n{tail}", node.id());
}

/// The binary under test.
pub(crate) fn quorate() -> &'static str {
    env!("CARGO_BIN_EXE_quorate")
}

/// Creates a directory in which nodes can run.
pub(crate) fn directory() -> TempDir {
    let beside_the_build = Path::new(env!("CARGO_TARGET_TMPDIR"));
    tempfile::tempdir_in(test_kit::node_base_dir(beside_the_build)).unwrap()
}

pub(crate) fn level_round(level: u32, round: u32) -> LevelRound {
    LevelRound::new(Level::new(level).unwrap(), Round::new(round).unwrap())
}

/// Returns successive rounds of one level. Tests with many requests use these, because the signer
/// limits how fast levels can rise.
pub(crate) fn rounds(level: u32) -> impl Iterator<Item = LevelRound> {
    (0..).map(move |round| level_round(level, round))
}

/// Creates an attestation. Two attestations that differ only in `variant` conflict.
pub(crate) fn attestation(key: &PublicKey, level_round: LevelRound, variant: u64) -> Vec<u8> {
    consensus(key.curve(), Kind::Attestation, CHAIN, level_round, variant)
}

/// Returns a signing request as bytes, for [`raw::send`].
pub(crate) fn post(key: &PublicKey, message: &[u8]) -> Vec<u8> {
    raw::post(&format!("/keys/{}?version=3", key.hash()), &quoted(message))
}

/// Returns a message as a JSON string.
pub(crate) fn quoted(message: &[u8]) -> String {
    format!("\"{}\"", hex::encode(message))
}

pub(crate) async fn try_sign(
    client: &Client,
    checker: &Checker,
    key: &PublicKey,
    message: &[u8],
) -> Outcome {
    match client.sign(key, message).await {
        Ok(signature) => {
            checker.record(key.hash(), message, &signature);
            Outcome::Signed(signature)
        }
        Err(ClientError::ErrorResponse {
            status, message, ..
        }) => Outcome::Refused(status, message),
        Err(error @ ClientError::AllNodesFailed { .. }) => Outcome::Failure(error.to_string()),
        Err(error) => panic!("{error}"),
    }
}

/// Retries after each failure, as Octez does, until a node signs or refuses or the time is up.
pub(crate) async fn sign_with_retry(
    client: &Client,
    checker: &Checker,
    key: &PublicKey,
    message: &[u8],
) -> Outcome {
    let deadline = Deadline::after(PATIENCE);
    loop {
        let outcome = try_sign(client, checker, key, message).await;
        if !matches!(outcome, Outcome::Failure(_)) || deadline.has_expired() {
            return outcome;
        }
    }
}

/// Waits until `signed` has increased by `count`.
pub(crate) async fn wait_for_signatures(signed: &AtomicUsize, count: usize) {
    let wanted = signed.load(Ordering::Relaxed) + count;
    let poll = || async {
        let now = signed.load(Ordering::Relaxed);
        if now >= wanted {
            Ok(())
        } else {
            Err(format!("{now} of {wanted}"))
        }
    };

    wait_for("more signatures", PATIENCE, poll).await.unwrap();
}
