//! A cluster notices another signer with its key, and never stops a key without one (R24).

mod chain;
mod runs;
mod today;

use std::fs;
use std::path::Path;

use node::admin::{KeyPolicyReport, Status};
use node::config::PasswordSource;
use node::dev::config::Plan;
use node::dev::deadline::wait_for;
use node::dev::message::consensus;
use node::dev::process::NodeProcess;
use tezos::{Curve, Kind, PublicKey, SecretKey};

use self::chain::{Chain, Fault};
use crate::power::reports;
use crate::raw;
use crate::world::{CHAIN, PATIENCE, World, level_round, plan};

/// The end of the path of a look into the mempool.
const LOOK: &str = "pending_operations";

/// Plans a cluster without keys that looks at the chain each `interval_ms`.
fn watching(chain: &Chain, interval_ms: u64, more: &str) -> Plan {
    let head = chain.head();
    let settings =
        format!("octez_node = \"{head}\"\ntimes.witness_interval_ms = {interval_ms}\n{more}");
    Plan {
        settings: settings.leak(),
        ..plan(&[])
    }
}

/// Gives a stopped node these keys.
fn store(node: &NodeProcess, secrets: &[SecretKey]) {
    let password = PasswordSource::File(node.dir.join("../password"));
    for secret in secrets {
        let encrypted = secret.encrypt(password.read().unwrap().as_bytes()).unwrap();
        let dir = node.data_dir().join("keys");
        node::keys::file::write(&dir, secret.public_key(), &encrypted).unwrap();
    }
}

fn preattestation(key: &PublicKey, level: u32, content: u64) -> Vec<u8> {
    let at = level_round(level, 0);
    consensus(key.curve(), Kind::Preattestation, CHAIN, at, content)
}

/// A cluster with one key, and its octez-node.
struct Bakery {
    world: World,
    chain: Chain,
    secret: SecretKey,
    key: PublicKey,
    hash: String,
}

impl Bakery {
    /// Starts a cluster whose minutes take 1.2 seconds. `$URL` in the settings is that of the octez-node.
    async fn start(curve: Curve, level: u32, settings: &str) -> Self {
        let chain = Chain::at(level).await;
        let secrets = [SecretKey::generate(curve).unwrap()];
        let plan = watching(&chain, 100, &settings.replace("$URL", &chain.url));
        let world = World::create(plan, |node| store(node, &secrets)).await;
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

    /// Runs `quorate key` with this key. Returns whether it succeeded, and its output.
    async fn key(&self, command: &str, options: &[&str]) -> (bool, String) {
        let words = [&["key", command, &self.hash, "--yes"], options].concat();
        self.world.said(2, &words).await
    }

    async fn enroll(&self, options: &[&str]) {
        let (done, said) = self.key("enroll", options).await;
        assert!(done, "{said}");
    }

    /// Lets the chain reach a level, at which another signer signs.
    fn other_signs(&self, level: u32) {
        let bytes = preattestation(&self.key, level, 1);
        self.chain.facts().level = level;
        let signature = self.secret.sign(&bytes);
        self.chain.inject(self.key.hash(), &bytes, &signature);
    }

    /// Lets the chain reach a level, and the cluster sign these messages for it.
    async fn bake(&self, level: u32, kinds: &[Kind]) {
        self.chain.facts().level = level;
        for kind in kinds {
            let bytes = consensus(self.key.curve(), *kind, CHAIN, level_round(level, 0), 0);
            let signed = self.world.insist(&[1, 2, 3], &self.key, &bytes).await;
            let signature = signed.signature();
            if *kind == Kind::Preattestation {
                self.chain.inject(self.key.hash(), &bytes, &signature);
            }
        }
    }

    async fn policy(&self) -> KeyPolicyReport {
        let mut reports = self.world.cluster.key_reports(1).await.unwrap();
        reports.remove(0).enrolled.unwrap()
    }

    /// Waits until the status of a node is as expected.
    async fn status(&self, id: u64, fits: impl Fn(&Status) -> bool) -> Status {
        let look = || async {
            let status = self.world.cluster.status(id).await;
            let status = status.map_err(|error| error.to_string())?;
            match fits(&status) {
                true => Ok(status),
                false => Err(format!("{status:#?}")),
            }
        };
        wait_for("the status", PATIENCE, look).await.unwrap()
    }

    /// Waits until `cluster status` and the page of each node have a text.
    async fn shows(&self, text: &str) {
        for id in 1..=3 {
            let look = || async {
                let (_, status) = self.world.said(id, &["cluster", "status"]).await;
                let both = [status, self.get(id, "/").await.body];
                let lacks = both.into_iter().find(|shown| !shown.contains(text));
                lacks.map_or(Ok(()), Err)
            };
            wait_for(text, PATIENCE, look).await.unwrap();
        }
    }

    async fn get(&self, id: u64, path: &str) -> raw::Answer {
        raw::exchange(self.world.node(id).ports().ops, &raw::get(path)).await
    }

    /// Waits until the leader has looked several times. Each look ends before the next one begins.
    async fn looked(&self) {
        self.chain.asked(LOOK, 3).await;
    }

    async fn restart_all(&mut self) {
        (1..=3).for_each(|id| self.world.kill(id));
        (1..=3).for_each(|id| self.world.start(id));
        self.world.ready().await;
    }
}

#[tokio::test]
async fn a_finding_disables_the_key_and_names_the_evidence_r24() {
    let mut bakery = Bakery::start(Curve::Bls12_381, 100, "audit_file = \"audit\"").await;
    bakery.enroll(&["--head", &bakery.chain.head()]).await;
    let silent = "signs from level 130, in about 3 minutes; no other signer seen so far";
    bakery.shows(silent).await;
    bakery.looked().await;
    bakery.other_signs(102);
    bakery.looked().await;
    assert!(bakery.policy().await.enabled);

    bakery.other_signs(103);
    let bytes = preattestation(&bakery.key, 103, 1);
    let signature = bakery.secret.sign(&bytes).to_string();
    let evidence = format!("preattestation for level 103 round 0: {signature}");
    bakery.shows(&evidence).await;
    let nodes = bakery.world.cluster.nodes();
    for name in ["node.log", "audit"] {
        let texts = nodes.iter().map(|node| node.dir.join(name));
        let text: String = texts
            .map(|file| fs::read_to_string(file).unwrap())
            .collect();
        assert!(text.contains(&signature) && text.contains(&hex::encode(&bytes)));
    }
    let (_, check) = bakery.world.said(3, &["check"]).await;
    assert!(check.contains("1. Another signer uses your key"), "{check}");
    println!(
        "{}",
        crate::status_page::open(&bakery.world, 3, "other-signer").await
    );

    // The alert continues after a power cut.
    let stored = || async {
        let mut files = nodes.iter().map(NodeProcess::data_dir);
        let has_all = files.all(|dir| dir.join("other-signers.json").exists());
        has_all.then_some(()).ok_or_else(String::new)
    };
    wait_for("the files", PATIENCE, stored).await.unwrap();
    bakery.restart_all().await;
    let metric = format!("quorate_other_signer_level{{key=\"{}\"}}", bakery.hash);
    for id in 1..=3 {
        reports(&bakery.world, id, &format!("{metric} 103")).await;
        let baking = bakery.get(id, "/baking").await;
        assert!(baking.status == 503 && baking.body.contains("another signer"));
    }
    let next = preattestation(&bakery.key, 130, 0);
    let refused = bakery.world.insist(&[1], &bakery.key, &next).await;
    assert!(
        format!("{refused:?}").contains("is disabled"),
        "{refused:?}"
    );

    // The key has moved on purpose.
    assert!(bakery.key("disable", &[]).await.0);
    reports(&bakery.world, 1, &format!("{metric} 0")).await;
}

fn write_keys_file(file: &Path, key: &PublicKey) {
    let policy = format!("signatures = \"recorded\"\nchains = {{ {CHAIN} = 7 }}");
    fs::write(file, format!("[[key]]\npublic_key = \"{key}\"\n{policy}")).unwrap();
}

#[tokio::test]
async fn a_key_that_is_enabled_again_is_silent_and_watched_r24() {
    let bakery = Bakery::start(Curve::P256, 100, "").await;
    let file = bakery.world.dir().join("keys.toml");
    write_keys_file(&file, &bakery.key);
    let apply = ["key", "apply", file.to_str().unwrap(), "--yes"];
    let enable = ["key", "enable", &bakery.hash, "--yes"];
    bakery.world.quorate(1, &apply).await;
    bakery.bake(100, &[Kind::Preattestation]).await;

    // The baker asks for nothing. Then an operator or a script enables the key too early.
    for (level, command) in [(110, enable), (120, apply), (130, enable)] {
        bakery.looked().await;
        bakery.other_signs(level);
        let found = |status: &Status| status.keys[0].other_signer.is_some();
        bakery.status(1, found).await;
        bakery.chain.facts().fault = Fault::Restarts;
        let (done, said) = bakery.world.said(1, &command).await;
        assert!(!done && said.contains("--head URL"), "{said}");
        bakery.chain.facts().fault = Fault::None;
        let (done, said) = bakery.world.said(1, &command).await;
        let silent = format!("stays silent until level {}", level + 30);
        assert!(done && said.contains(&silent), "{said}");
    }
    let unchanged = async || bakery.world.quorate(1, &apply).await;
    assert!(unchanged().await.contains("nothing to change"));
    let early = preattestation(&bakery.key, 159, 0);
    bakery
        .world
        .insist(&[1], &bakery.key, &early)
        .await
        .conflict();
    bakery.bake(160, &[Kind::Preattestation]).await;
    assert!(unchanged().await.contains("nothing to change"));

    // Without a finding, a baker need not wait for a broken octez-node.
    assert!(bakery.key("disable", &[]).await.0);
    bakery.chain.facts().fault = Fault::Restarts;
    let (done, said) = bakery.key("enable", &[]).await;
    assert!(done && said.contains("signs immediately"), "{said}");
    bakery.bake(161, &[Kind::Preattestation]).await;
}

#[tokio::test]
async fn a_broken_or_lying_octez_node_never_stops_a_key_r24() {
    let bakery = Bakery::start(Curve::Ed25519, 90, "").await;
    let (chain, hash) = (&bakery.chain, bakery.key.hash());
    // The old signer has stopped at level 100. An octez-node that lags still gets its signatures.
    chain.facts().fault = Fault::Lags;
    bakery.enroll(&["--chain", &format!("{CHAIN}=101")]).await;
    for level in 91..=100 {
        bakery.other_signs(level);
        chain.asked("header", 4).await;
    }
    let stranger = SecretKey::generate(Curve::Ed25519).unwrap();
    let faults = [
        Fault::None,
        Fault::Hangs,
        Fault::Restarts,
        Fault::Floods,
        Fault::NoJson,
        Fault::OtherChain,
        Fault::Lags,
    ];
    for (level, fault) in (101..).step_by(2).zip(faults) {
        bakery.bake(level, Kind::ALL).await;
        let (at, old) = (
            level_round(level + 1, 0),
            preattestation(&bakery.key, 70, 1),
        );
        let next = preattestation(&bakery.key, level + 1, 1);
        let elsewhere = consensus(
            hash.curve(),
            Kind::Preattestation,
            tezos::ChainId::MAINNET,
            at,
            1,
        );
        chain.inject(hash, &old, &bakery.secret.sign(&old));
        chain.inject(hash, &next, &stranger.sign(&next));
        chain.inject(hash, &next, &bakery.secret.sign(&old));
        chain.inject(hash, &next, &bakery.secret.sign(&elsewhere));
        chain.facts().fault = fault;
        match fault {
            Fault::Hangs => chain.asked(LOOK, 1).await,
            _ => bakery.looked().await,
        }
        if matches!(fault, Fault::Restarts | Fault::Floods | Fault::NoJson) {
            bakery.shows("obody looks for another signer").await;
        }
        bakery.bake(level + 1, Kind::ALL).await;
    }
    // It still sees a real one.
    chain.facts().fault = Fault::None;
    bakery.looked().await;
    assert_eq!(bakery.policy().await.generation, 1);
    bakery.other_signs(120);
    bakery.shows("another signer uses your key").await;
}

#[tokio::test]
async fn a_cluster_says_that_it_would_not_see_another_signer_r24() {
    let bakery = Bakery::start(Curve::Secp256k1, 100, "").await;
    bakery.enroll(&["--chain", &format!("{CHAIN}=100")]).await;
    let level = std::cell::Cell::new(100);
    for (fault, is_blind) in [(Fault::NoMempool, true), (Fault::None, false)] {
        bakery.chain.facts().fault = fault;
        let bake = || async {
            bakery
                .bake(level.replace(level.get() + 1), &[Kind::Preattestation])
                .await;
            tokio::time::sleep(std::time::Duration::from_millis(90)).await; // the time of a level
            let reason = bakery.status(1, |_| true).await.not_watched;
            let says_so = reason
                .as_ref()
                .is_some_and(|it| it.contains("with a mempool"));
            (says_so == is_blind)
                .then_some(())
                .ok_or_else(|| format!("{reason:?}"))
        };
        wait_for("the reason", PATIENCE * 2, bake).await.unwrap();
    }
}
