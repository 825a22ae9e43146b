//! Threshold keys: three nodes sign for a tz4 baker, although each holds only a share of the key.

mod mistakes;
mod requests;
mod split;

use std::fs;
use std::path::{Path, PathBuf};

use cli::dev::config::Plan;
use cli::dev::message::consensus;
use client::{Client, Options};
use raft_store::disk;
use serde_json::{Value, json};
use status::Code;
use test_kit::wait_for;
use tezos::{Curve, EncryptedSecretKey, Kind, PublicKey, SecretKey, Signature};

use crate::support::registration::request_registration_proof;
use crate::support::world::{CHAIN, Outcome, PATIENCE, World, attestation, plan, sign_with_retry};

/// The baker's authorized key, which is one of the Octez sandbox accounts.
const BAKER_SECRET: &str = "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh";
const BAKER: &str = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";
const SETTINGS: &str = "signer.bakers = ['edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav']";

/// The files of one `quorate key split`.
struct Split {
    dir: PathBuf,
    /// The command's JSON output.
    report: Value,
}

impl Split {
    /// Splits a key without `--whole-key`. The full key is encrypted with the cluster's password.
    async fn run(world: &World, out: &str, options: &[&str]) -> Self {
        let dir = world.dir().join(out);
        let password = world.dir().join("password");
        let args = [
            "key",
            "split",
            "--nodes",
            "1,2,3",
            "--json",
            "--out",
            path_str(&dir),
            "--password-file",
            path_str(&password),
        ];
        let report = world.quorate(1, &[&args, options].concat()).await;
        let report: Value = serde_json::from_str(&report).unwrap();

        for share in report["shares"].as_array().unwrap() {
            let password = share["password"].as_str().unwrap().as_bytes();
            let file = dir.join(format!("password-{}", share["node"]));
            disk::write_atomically(&file, &[password]).unwrap();
        }

        Self { dir, report }
    }

    /// Splits a key in Octez's format. That saves no copy of it, so it also works on the overlay of
    /// a plain container, where `make test` must pass.
    async fn of_existing_key(world: &World, out: &str, key: &SecretKey) -> Self {
        let file = world.dir().join(format!("{out}.key"));
        disk::write_atomically(&file, &[key.reveal().as_bytes()]).unwrap();
        Self::run(world, out, &["--key", path_str(&file)]).await
    }

    fn hash(&self) -> &str {
        self.report["public_key_hash"].as_str().unwrap()
    }

    fn full_key(&self, world: &World) -> SecretKey {
        let file: Value =
            serde_json::from_slice(&fs::read(self.dir.join("whole.key")).unwrap()).unwrap();
        let encrypted: EncryptedSecretKey =
            file["keys"][0]["locked"].as_str().unwrap().parse().unwrap();

        let password = fs::read(world.dir().join("password")).unwrap();
        let prefixed_password = [b"whole key:".as_slice(), &password].concat();
        encrypted.decrypt(&prefixed_password).unwrap()
    }

    /// Stores the share that belongs to `holder` on `node`. `command` is `import` or `seal`.
    async fn store_share(
        &self,
        world: &World,
        command: &str,
        node: u64,
        holder: u64,
    ) -> (bool, String) {
        let file = self.dir.join(format!("node-{holder}.share"));
        let password = self.dir.join(format!("password-{holder}"));
        let args = [
            "key",
            command,
            "--file",
            path_str(&file),
            "--password-file",
            path_str(&password),
        ];
        world.run_command(node, &args).await
    }

    async fn import(&self, world: &World, nodes: &[u64]) {
        for node in nodes {
            let (stored, output) = self.store_share(world, "import", *node, *node).await;
            assert!(stored && output.contains("experimental"), "{output}");
        }
    }

    async fn enroll(&self, world: &World, options: &[&str]) {
        let chain = format!("{CHAIN}=1");
        let args = ["key", "enroll", self.hash(), "--chain", &chain, "--yes"];
        world.quorate(1, &[&args, options].concat()).await;
    }
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

async fn start(curves: &[Curve]) -> World {
    World::with(curves, SETTINGS).await
}

async fn sign(world: &World, key: &PublicKey, message: &[u8]) -> Outcome {
    sign_as(BAKER_SECRET, world, key, message).await
}

async fn sign_as(baker: &str, world: &World, key: &PublicKey, message: &[u8]) -> Outcome {
    let urls = world
        .cluster
        .nodes()
        .iter()
        .map(|node| node.signer_url().parse().unwrap());
    let options = Options {
        authentication: SecretKey::parse(baker).ok(),
        ..Options::default()
    };
    let client = Client::new(urls.collect(), options).unwrap();

    sign_with_retry(&client, &world.checker, key, message).await
}

/// Asserts that the cluster's signature for the next level is identical to the full key's.
async fn assert_signs_like(world: &mut World, full_key: &SecretKey) {
    let message = attestation(full_key.public_key(), world.next_level_round(), 0);
    assert_eq!(
        sign(world, full_key.public_key(), &message)
            .await
            .signature(),
        full_key.sign(&message)
    );
}

/// Reruns a command until it prints `expected`, and returns whether that run succeeded.
async fn wait_for_output(world: &World, node: u64, args: &[&str], expected: &str) -> bool {
    let poll = || async {
        let (succeeded, output) = world.run_command(node, args).await;
        if output.contains(expected) {
            Ok(succeeded)
        } else {
            Err(output)
        }
    };
    wait_for(expected, PATIENCE, poll).await.unwrap()
}

async fn succeeds_with(world: &World, node: u64, args: &[&str], expected: &str) {
    let succeeded = wait_for_output(world, node, args, expected).await;
    assert!(succeeded, "{args:?} printed {expected:?}, but failed");
}

async fn fails_with(world: &World, node: u64, args: &[&str], expected: &str) {
    let succeeded = wait_for_output(world, node, args, expected).await;
    assert!(!succeeded, "{args:?} printed {expected:?}, but succeeded");
}

async fn wait_for_status(world: &World, node: u64, expected: &str) {
    wait_for_output(world, node, &["cluster", "status"], expected).await;
}

/// Waits until `quorate check` has a finding with this code that mentions `subject`.
async fn wait_for_finding(world: &World, node: u64, code: Code, subject: &str) {
    let poll = || async {
        let (_, output) = world.run_command(node, &["check", "--json"]).await;
        // If the check fails, an error message follows the JSON.
        let mut values = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
        let result = values.next().unwrap().unwrap();

        let findings = result["reports"][0]["findings"].as_array().unwrap();
        let found = findings
            .iter()
            .any(|finding| finding["code"] == json!(code) && finding.to_string().contains(subject));
        if found { Ok(()) } else { Err(output) }
    };
    wait_for(&format!("{code:?}"), PATIENCE, poll)
        .await
        .unwrap();
}

fn count_files(world: &World, node: u64, dir: &str) -> usize {
    fs::read_dir(world.node(node).data_dir().join(dir))
        .unwrap()
        .count()
}

async fn assert_refuses_unauthenticated_requests_and_operations(
    world: &mut World,
    key: &PublicKey,
) {
    let unauthenticated = attestation(key, world.next_level_round(), 0);
    let refused = world.sign_with_retry(&[1], key, &unauthenticated).await;
    std::assert_matches!(refused, Outcome::Refused(401, _));

    // A share never signs an operation, even if the key's policy allows it.
    let edit = format!("key edit {} --operation drain_delegate --yes", key.hash());
    world.quorate(1, &edit.split(' ').collect::<Vec<_>>()).await;
    let drain = [&[3], [7; 32].as_slice(), &[9], &[0; 63]].concat();
    let refused = sign(world, key, &drain).await;
    std::assert_matches!(&refused, Outcome::Refused(403, text) if text.contains("is a threshold key"));
}

#[tokio::test]
async fn three_nodes_without_the_keys_sign_for_a_tz4_baker() {
    let mut world = start(&[]).await;
    let [key, companion] = [(); 2].map(|()| SecretKey::generate(Curve::Bls12_381).unwrap());
    let first = Split::of_existing_key(&world, "a", &key).await;
    let second = Split::of_existing_key(&world, "b", &companion).await;

    let (stored, output) = first.store_share(&world, "import", 1, 2).await;
    assert!(
        !stored && output.contains("belongs to node 2, but n1 is node 1"),
        "{output}"
    );

    first.import(&world, &[1, 2, 3]).await;
    second.import(&world, &[1, 2, 3]).await;
    first.enroll(&world, &["--companion", second.hash()]).await;
    succeeds_with(
        &world,
        2,
        &["key", "check"],
        "n1  can sign\n  n2  can sign\n  n3  can sign",
    )
    .await;

    let list = world.quorate(3, &["key", "list"]).await;
    for line in [
        "share on this node (any 2 of nodes 1, 2 and 3 can sign)",
        "consensus",
        "companion",
        "deterministic",
    ] {
        assert!(list.contains(line), "{list}");
    }

    for (split, key) in [(&first, &key), (&second, &companion)] {
        let proof = world
            .quorate(2, &["key", "prove-possession", split.hash()])
            .await;
        assert_eq!(proof.trim(), split.report["proof_of_possession"]);

        let proof: Signature = proof.trim().parse().unwrap();
        key.public_key()
            .verify_possession(key.public_key().as_raw(), &proof)
            .unwrap();

        let (succeeded, output) = request_registration_proof(&world, 2, key.public_key()).await;
        assert!(
            !succeeded && output.contains("quorate key split"),
            "{output}"
        );
    }

    assert_refuses_unauthenticated_requests_and_operations(&mut world, key.public_key()).await;

    // Any two nodes can sign.
    for node in [1, 2, 3] {
        world.kill(node);
        let at = world.next_level_round();
        for kind in Kind::ALL {
            let message = consensus(Curve::Bls12_381, *kind, CHAIN, at, 0);
            assert_eq!(
                sign(&world, key.public_key(), &message).await.signature(),
                key.sign(&message)
            );
        }
        assert_signs_like(&mut world, &companion).await;

        world.start(node);
        wait_for_status(&world, node, "Fault tolerance: 1 node.").await;
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn old_shares_stay_until_every_node_has_the_new_one() {
    let mut world = start(&[]).await;
    let old = Split::run(&world, "old", &[]).await;
    let full_key = old.full_key(&world);
    let check = ["key", "check"];

    old.import(&world, &[1]).await;
    old.enroll(&world, &[]).await;
    wait_for_status(&world, 1, "No node can sign").await;

    old.import(&world, &[2]).await;
    wait_for_status(&world, 1, "Fault tolerance: 0 nodes. Another").await;
    assert_signs_like(&mut world, &full_key).await;
    old.import(&world, &[3]).await;

    let new = Split::run(
        &world,
        "new",
        &["--key", path_str(&old.dir.join("whole.key"))],
    )
    .await;
    new.import(&world, &[1, 2]).await;
    fails_with(&world, 1, &check, "n3: needs its share").await;
    world.kill(1);
    assert_signs_like(&mut world, &full_key).await;

    new.import(&world, &[3]).await;
    fails_with(&world, 2, &check, "n1  unreachable").await;
    assert_eq!(
        [1, 2, 3].map(|node| count_files(&world, node, "keys")),
        [2; 3]
    );

    // A stopped node can't report its ID, but the import sees its existing share of this split.
    let (stored, output) = new.store_share(&world, "import", 1, 2).await;
    assert!(
        !stored && output.contains("never hold two shares"),
        "{output}"
    );

    world.start(1);
    wait_for_status(&world, 1, "Fault tolerance: 1 node.").await;
    succeeds_with(&world, 3, &check, "deleted the old shares on n1, n2 and n3").await;
    assert_eq!(
        [1, 2, 3].map(|node| count_files(&world, node, "keys")),
        [1; 3]
    );

    world.kill(2);
    assert_signs_like(&mut world, &full_key).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_cluster_keeps_signing_while_migrating_to_a_threshold_key() {
    let mut world = start(&[Curve::Bls12_381]).await;
    let key = world.key(Curve::Bls12_381);
    let hash = key.hash().to_string();
    let file = |world: &World, node| world.node(node).data_dir().join(format!("keys/{hash}.key"));
    let split = Split::run(&world, "split", &["--key", path_str(&file(&world, 1))]).await;

    let key_file = fs::read_to_string(file(&world, 1)).unwrap();
    let encrypted: EncryptedSecretKey = key_file.trim().parse().unwrap();
    let password = fs::read(world.dir().join("password")).unwrap();
    let full_key = encrypted.decrypt(&password).unwrap();

    split.import(&world, &[1, 2]).await;
    let (stored, output) = split.store_share(&world, "import", 3, 3).await;
    assert!(stored && output.contains("cannot vote, stake"), "{output}");

    // Shares need an authorized key, so the full key can't be deleted yet.
    let check = ["key", "check"];
    let delete = ["key", "delete", &hash, "--yes"];
    let advice = format!("key edit {hash} --authorized-key {BAKER}");
    fails_with(&world, 1, &check, "n1  can sign").await;
    fails_with(&world, 1, &check, &advice).await;
    fails_with(&world, 1, &delete, "its shares cannot sign here yet").await;

    let authorize = ["key", "edit", &hash, "--authorized-key", BAKER, "--yes"];
    world.quorate(1, &authorize).await;
    for node in [1, 2, 3] {
        let problem = format!("n{node}: still has the full key");
        fails_with(&world, 1, &check, &problem).await;

        succeeds_with(&world, node, &delete, "done").await;
        assert!(!file(&world, node).exists());
        assert_signs_like(&mut world, &full_key).await;
    }
    succeeds_with(&world, 1, &check, "n3  can sign").await;
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_hsm_seals_a_share() {
    let plan = Plan {
        settings: SETTINGS,
        tokens: vec![2],
        ..plan(&[])
    };
    let mut world = World::create(plan, |_node| {}).await;
    let old = Split::run(&world, "old", &[]).await;
    let new = Split::run(
        &world,
        "new",
        &["--key", path_str(&old.dir.join("whole.key"))],
    )
    .await;

    for split in [&old, &new] {
        split.import(&world, &[1, 3]).await;
        let (stored, output) = split.store_share(&world, "seal", 2, 2).await;
        assert!(stored, "{output}");
    }
    old.enroll(&world, &[]).await;
    succeeds_with(
        &world,
        1,
        &["key", "check"],
        "deleted the old shares on n1, n2 and n3",
    )
    .await;
    assert_eq!(
        ["keys", "sealed"].map(|dir| count_files(&world, 2, dir)),
        [0, 1]
    );

    // With node 1 down, signing depends on node 2 unsealing its share after a restart.
    world.kill(1);
    world.kill(2);
    world.start(2);
    let reload = || async {
        world
            .node(2)
            .run(&["key", "reload"])
            .await
            .map_err(|error| error.message)
    };
    wait_for("the token", PATIENCE, reload).await.unwrap();

    let full_key = old.full_key(&world);
    assert_signs_like(&mut world, &full_key).await;
}
