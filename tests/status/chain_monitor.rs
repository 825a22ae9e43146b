//! R24: the chain monitor disables a key when another signer uses it, and never otherwise.

mod bakers;
mod headline;
mod look_back;
mod losses;
mod restarts;
mod runs;
mod situations;
mod today;

use std::fs;
use std::path::Path;

use cli::dev::message::consensus;
use cli::dev::process::NodeProcess;
use status::Status;
use test_kit::octez_node::{Fault, MockOctezNode};
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey, SecretKey};

use crate::support::bakery::{Bakery, MEMPOOL_RPC, monitoring_plan, preattestation};
use crate::support::new_node::{NewNode, configure};
use crate::support::ops_port::wait_for_metric;
use crate::support::piped::check_json;
use crate::support::world::{CHAIN, PATIENCE, level_round};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn a_finding_disables_the_key_and_names_the_evidence_r24() {
    let mut bakery = Bakery::start(Curve::Bls12_381, 100, "audit_file = \"audit\"").await;
    bakery.enroll(&["--head", &bakery.chain.head()]).await;
    let observing = "starts signing at level 130, in about 3 minutes; no other signer seen so far";
    bakery.wait_for_text(observing).await;

    bakery.wait_for_mempool_polls().await;
    bakery.other_signs(102);
    bakery.wait_for_mempool_polls().await;
    assert!(bakery.policy().await.enabled);

    bakery.other_signs(103);
    let bytes = preattestation(&bakery.key, 103, 1);
    let signature = bakery.secret.sign(&bytes).to_string();
    let evidence = format!("preattestation for level 103 round 0: {signature}");
    bakery.wait_for_text(&evidence).await;

    let nodes = bakery.world.cluster.nodes();
    for name in ["node.log", "audit"] {
        let texts = nodes.iter().map(|node| node.dir.join(name));
        let text: String = texts
            .map(|file| fs::read_to_string(file).unwrap())
            .collect();
        assert!(text.contains(&signature) && text.contains(&hex::encode(&bytes)));
    }

    let check = check_json(&bakery.world, 3).await.unwrap();
    let report = &check["reports"][0];
    assert_eq!(report["findings"][0]["code"], "other_signer", "{check}");
    assert_eq!(
        report["headline"]["title"],
        "another signer is using your key"
    );
    println!(
        "{}",
        crate::status::page::open(&bakery.world, 3, "other-signer").await
    );

    // The alert continues after a power cut.
    let stored = || async {
        let mut files = nodes.iter().map(NodeProcess::data_dir);
        files.all(|dir| dir.join("other-signers.json").exists())
    };
    wait_for("the files", PATIENCE, stored).await.unwrap();
    bakery.restart_all().await;

    let metric = format!("quorate_other_signer_level{{key=\"{}\"}}", bakery.hash);
    for id in 1..=3 {
        wait_for_metric(&bakery.world, id, &format!("{metric} 103")).await;
        let baking = bakery.get(id, "/baking").await;
        assert!(baking.status == 503 && baking.body.contains("another signer"));
    }

    let next = preattestation(&bakery.key, 130, 0);
    let refused = bakery.world.sign_with_retry(&[1], &bakery.key, &next).await;
    assert!(
        format!("{refused:?}").contains("is disabled"),
        "{refused:?}"
    );

    // Disabling the key confirms that it was migrated on purpose, which clears the alert.
    assert!(bakery.key("disable", &[]).await.0);
    wait_for_metric(&bakery.world, 1, &format!("{metric} 0")).await;
}

fn write_keys_file(file: &Path, key: &PublicKey) {
    let policy = format!("signatures = \"recorded\"\nchains = {{ {CHAIN} = 7 }}");
    fs::write(file, format!("[[key]]\npublic_key = \"{key}\"\n{policy}")).unwrap();
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_reenabled_key_gets_an_observation_period_r24() {
    let bakery = Bakery::start(Curve::Secp256k1, 100, "").await;
    let file = bakery.world.dir().join("keys.toml");
    write_keys_file(&file, &bakery.key);
    let apply = ["key", "apply", file.to_str().unwrap(), "--yes"];
    let enable = ["key", "enable", &bakery.hash, "--yes"];
    bakery.world.quorate(1, &apply).await;
    bakery.bake(100, &[Kind::Preattestation]).await;

    // Another signer takes over, and the operator re-enables the key too early.
    let apply_anyway = [&apply[..], &["--override-stop"]].concat();
    for (level, command) in [(110, &enable[..]), (120, &apply_anyway), (130, &enable)] {
        bakery.wait_for_mempool_polls().await;
        bakery.other_signs(level);
        let found = |status: &Status| status.keys[0].other_signer.is_some();
        bakery.status(1, found).await;

        bakery.chain.facts().fault = Fault::Restarts;
        let (succeeded, output) = bakery.world.run_command(1, command).await;
        assert!(
            !succeeded && output.contains("needs an observation period"),
            "{output}"
        );

        bakery.chain.facts().fault = Fault::None;
        let (succeeded, output) = bakery.world.run_command(1, command).await;
        let observing = format!("signing at level {}", level + 30);
        assert!(succeeded && output.contains(&observing), "{output}");
    }

    let unchanged = async || bakery.world.quorate(1, &apply).await;
    assert!(unchanged().await.contains("nothing to change"));
    let early = preattestation(&bakery.key, 159, 0);
    bakery
        .world
        .sign_with_retry(&[1], &bakery.key, &early)
        .await
        .conflict();
    bakery.bake(160, &[Kind::Preattestation]).await;
    assert!(unchanged().await.contains("nothing to change"));

    // Even without a finding, the key needs a head, which another octez-node can supply.
    bakery.chain.facts().fault = Fault::Restarts;
    assert!(unchanged().await.contains("nothing to change"));
    assert!(bakery.key("disable", &[]).await.0);
    let (succeeded, output) = bakery.key("enable", &[]).await;
    assert!(!succeeded && output.contains("--head"), "{output}");

    let other_head = MockOctezNode::start(CHAIN, 170).head();
    let (succeeded, output) = bakery.key("enable", &["--head", &other_head]).await;
    assert!(
        succeeded && output.contains("200, but nobody is watching"),
        "{output}"
    );
}

/// Replaces a cluster that has signed level 100 with a single node, which starts at level 201.
async fn recover(bakery: &mut Bakery) -> NewNode {
    let backup = bakery.world.dir().join("backup.json");
    let exported = bakery.world.quorate(1, &["watermarks", "export"]).await;
    fs::write(&backup, exported).unwrap();
    for id in 1..=3 {
        bakery.world.kill(id);
    }

    let process = configure(4, bakery.world.dir());
    let text = fs::read_to_string(process.config()).unwrap();
    let settings = monitoring_plan(&bakery.chain, 100, &text).settings;
    fs::write(process.config(), settings).unwrap();
    let member = process.run(&["init"]).await.unwrap();
    let keys = bakery.world.node(1).data_dir().join("keys");
    let new = NewNode::start_with_keys(process, member, &keys).await;
    new.run_with_retry(&["cluster", "bootstrap", "--single", &new.member])
        .await;

    let recover = [
        "cluster",
        "recover",
        "--yes",
        "--watermarks",
        backup.to_str().unwrap(),
    ];
    let output = new.run_with_retry(&recover).await;
    assert!(output.contains("from level 201"), "{output}");
    new
}

#[tokio::test]
async fn a_recovered_cluster_sees_that_the_old_one_signs_r24() {
    let mut bakery = Bakery::start(Curve::Ed25519, 100, "").await;
    bakery.enroll(&["--chain", &format!("{CHAIN}=100")]).await;
    bakery.bake(100, Kind::ALL).await;

    let new = recover(&mut bakery).await;

    bakery.wait_for_mempool_polls().await;
    bakery.other_signs(174);
    let stopped = || async {
        let json = new.run_with_retry(&["cluster", "status", "--json"]).await;
        let status: serde_json::Value = serde_json::from_str(&json).unwrap();
        if status["problems"][0]["code"] != "other_signer" {
            return Err(json);
        }
        Ok(())
    };
    wait_for("the finding", PATIENCE, stopped).await.unwrap();
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_broken_or_lying_octez_node_never_stops_a_key_r24() {
    let bakery = Bakery::start(Curve::Ed25519, 90, "").await;
    let chain = &bakery.chain;

    // The old signer stopped at level 100, but a lagging octez-node still receives its signatures.
    chain.facts().fault = Fault::Lags;
    bakery.enroll(&["--chain", &format!("{CHAIN}=101")]).await;
    for level in 91..=100 {
        bakery.other_signs(level);
        chain.wait_for_requests("header", 4).await;
    }

    let unrelated_key = SecretKey::generate(Curve::Ed25519).unwrap();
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
        inject_false_evidence(&bakery, &unrelated_key, level + 1);

        chain.facts().fault = fault;
        match fault {
            Fault::Hangs => chain.wait_for_requests(MEMPOOL_RPC, 1).await,
            _ => bakery.wait_for_mempool_polls().await,
        }
        if matches!(fault, Fault::Restarts | Fault::Floods | Fault::NoJson) {
            bakery.wait_for_text("cannot detect other signers").await;
        }

        bakery.bake(level + 1, Kind::ALL).await;
    }

    assert_eq!(bakery.policy().await.generation, 1);
}

/// Fills the mempool with preattestations that don't prove that another signer is active.
fn inject_false_evidence(bakery: &Bakery, unrelated_key: &SecretKey, level: u32) {
    let hash = bakery.key.hash();
    let old = preattestation(&bakery.key, 70, 1);
    let current = preattestation(&bakery.key, level, 1);
    let other_chain = consensus(
        hash.curve(),
        Kind::Preattestation,
        tezos::ChainId::MAINNET,
        level_round(level, 0),
        1,
    );

    for (message, signature) in [
        (&old, bakery.secret.sign(&old)),
        (&current, unrelated_key.sign(&current)),
        (&current, bakery.secret.sign(&old)),
        (&current, bakery.secret.sign(&other_chain)),
    ] {
        bakery.chain.facts().inject(hash, message, &signature);
    }
}

/// A head that is far too low causes no refusals, and one that is far too high only delays
/// detection.
#[tokio::test]
async fn a_forged_head_neither_stops_a_key_nor_hides_a_signer_r24() {
    let bakery = Bakery::start(Curve::Ed25519, 114, "").await;
    let chain = &bakery.chain;
    bakery.enroll(&["--chain", &format!("{CHAIN}=101")]).await;
    bakery.bake(114, Kind::ALL).await;

    for forged_level in [5, 1_000_000] {
        chain.facts().level = forged_level;
        for id in 1..=3 {
            wait_for_metric(
                &bakery.world,
                id,
                &format!("quorate_chain_head_level {forged_level}"),
            )
            .await;
        }

        let next = preattestation(&bakery.key, 115, 0);
        bakery
            .world
            .sign_with_retry(&[1], &bakery.key, &next)
            .await
            .signature();
    }
    assert_eq!(bakery.policy().await.generation, 1);

    assert!(bakery.key("edit", &["--ballot", "yay"]).await.0);
    bakery.wait_for_mempool_polls().await;
    chain.facts().level = 116;
    wait_for_metric(
        &bakery.world,
        bakery.world.leader().await,
        "quorate_chain_head_level 116",
    )
    .await;
    chain.wait_for_requests(MEMPOOL_RPC, 45).await;

    bakery.other_signs(120);
    bakery
        .wait_for_text("nother signer is using your key")
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_cluster_warns_when_it_cannot_detect_other_signers_r24() {
    let bakery = Bakery::start(Curve::Secp256k1, 100, "").await;
    bakery.enroll(&["--chain", &format!("{CHAIN}=100")]).await;

    let level = std::cell::Cell::new(100);
    for (fault, is_blind) in [(Fault::NoMempool, true), (Fault::None, false)] {
        bakery.chain.facts().fault = fault;
        let bake = || async {
            bakery.bake(level.get(), &[Kind::Preattestation]).await;
            level.set(level.get() + 1);
            let block_time = std::time::Duration::from_millis(90);
            tokio::time::sleep(block_time).await;

            let reason = bakery.status(1, |_| true).await.facts.unmonitored_reason;
            let warns = reason
                .as_ref()
                .is_some_and(|reason| reason.contains("with a mempool"));
            if warns != is_blind {
                return Err(format!("{reason:?}"));
            }
            Ok(())
        };
        wait_for("the reason", PATIENCE * 2, bake).await.unwrap();
    }
}
