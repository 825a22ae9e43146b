//! Operator mistakes and disaster recovery in a cluster that signs with a threshold key.

use super::*;
use crate::support::world::{directory, level_round};

/// Returns a cluster with an enrolled key, and the files of its split.
async fn start_with_enrolled_key() -> (World, Split) {
    let world = start(&[]).await;
    let split = Split::run(&world, "split", &[]).await;
    split.import(&world, &[1, 2, 3]).await;
    split.enroll(&world, &[]).await;
    (world, split)
}

async fn import_full_key(world: &World, node: u64, full_key: &SecretKey) -> (bool, String) {
    let file = world.dir().join("secret_keys");
    disk::write_atomically(&file, &[full_key.reveal().as_bytes()]).unwrap();
    world
        .run_command(node, &["key", "import", "--file", path_str(&file)])
        .await
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_node_without_a_share_refuses_the_full_key() {
    let mut world = start(&[]).await;
    let split = Split::run(&world, "split", &[]).await;
    let full_key = split.full_key(&world);

    // Until a share is imported, the cluster can't tell that this is a threshold key.
    let (stored, output) = import_full_key(&world, 3, &full_key).await;
    assert!(stored, "{output}");

    split.import(&world, &[1]).await;
    split.enroll(&world, &[]).await;
    let subject = format!("{} is on n3", split.hash());
    wait_for_finding(&world, 2, Code::WholeKey, &subject).await;
    fails_with(
        &world,
        3,
        &["key", "send", "--yes"],
        "shares are never sent",
    )
    .await;

    // The receiving node also refuses the key if the CLI's check is bypassed.
    let admin =
        cli::local::AdminClient::new(&world.node(3).data_dir().join("admin.sock"), PATIENCE)
            .unwrap();
    let to = admin.status().await.unwrap().nodes[1].fingerprint;
    let sent = format!(
        "{:?}",
        admin
            .send_keys(&[to], &[full_key.public_key().hash()])
            .await
    );
    assert!(sent.contains("threshold key are never sent"), "{sent}");

    wait_for_output(
        &world,
        2,
        &["watermarks", "export"],
        r#""shared":true,"splits":{"newest":{"number":1,"#,
    )
    .await;

    // Node 2 has no share, but still knows about the split while it is stopped.
    for node in 1..=3 {
        world.kill(node);
    }
    let (stored, output) = import_full_key(&world, 2, &full_key).await;
    assert!(
        !stored && output.contains("full key of the threshold key"),
        "{output}"
    );
    assert_eq!([1, 2].map(|node| count_files(&world, node, "keys")), [1, 0]);

    let data_dir = world.node(2).data_dir();
    let args = ["watermarks", "export", "--data-dir", path_str(&data_dir)];
    let export = world.quorate(2, &args).await;
    assert!(export.contains(r#""shared":true"#), "{export}");
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn shares_of_a_retired_split_cannot_be_imported() {
    let world = start(&[]).await;
    // A key in the Octez format has no split counter, so its splits are unnumbered.
    let key = world.dir().join("secret_keys");
    let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
    disk::write_atomically(&key, &[secret.reveal().as_bytes()]).unwrap();

    let split = async |out, options: &[&str]| {
        Split::run(&world, out, &[&["--key", path_str(&key)], options].concat()).await
    };
    let is_refused = async |split: &Split, node| {
        let (stored, output) = split.store_share(&world, "import", node, node).await;
        !stored && output.contains("retired split")
    };

    let first = split("a", &[]).await;
    let second = split("b", &[]).await;
    first.import(&world, &[1, 2, 3]).await;
    first.enroll(&world, &[]).await;
    second.import(&world, &[1, 2, 3]).await;
    succeeds_with(&world, 1, &["key", "check"], "deleted the old shares").await;
    assert!(is_refused(&first, 1).await);

    let numbered = [
        split("c", &["--number", "7"]).await,
        split("d", &["--number", "8"]).await,
    ];
    numbered[1].import(&world, &[1]).await;
    // The other nodes learn about the newer split from peer status messages.
    wait_for_finding(&world, 1, Code::RetiredShare, "On n2 and n3,").await;
    for other in [
        &numbered[0],
        &split("e", &["--number", "8"]).await,
        &split("f", &[]).await,
    ] {
        assert!(is_refused(other, 1).await);
        assert!(is_refused(other, 2).await);
    }

    numbered[1].import(&world, &[2, 3]).await;
    succeeds_with(&world, 1, &["key", "check"], "deleted the old shares").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_node_that_distrusts_the_baker_adds_no_fault_tolerance() {
    let (mut world, _split) = start_with_enrolled_key().await;
    let other = SecretKey::generate(Curve::Ed25519).unwrap();
    let config = world.node(3).dir.join("node.toml");
    let wrong = fs::read_to_string(&config)
        .unwrap()
        .replace(BAKER, &other.public_key().to_string());
    disk::write_atomically(&config, &[wrong.as_bytes()]).unwrap();

    world.kill(3);
    world.start(3);
    wait_for_output(
        &world,
        1,
        &["key", "check"],
        "does not trust the authorized key",
    )
    .await;
    wait_for_status(&world, 3, "Fault tolerance: 0 nodes. Another").await;

    world.kill(1);
    wait_for_status(&world, 2, "Quorate is not signing: ").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn key_check_deletes_the_old_shares_of_a_disabled_key() {
    let (world, old) = start_with_enrolled_key().await;
    world
        .quorate(1, &["key", "disable", old.hash(), "--yes"])
        .await;
    let new = Split::run(
        &world,
        "new",
        &["--key", path_str(&old.dir.join("whole.key"))],
    )
    .await;
    let check = ["key", "check"];

    new.import(&world, &[1, 2]).await;
    fails_with(&world, 1, &check, "n3: needs its share").await;

    new.import(&world, &[3]).await;
    succeeds_with(&world, 1, &check, "deleted the old shares").await;

    // Advice to repeat the command on the other nodes would never end.
    let delete = ["key", "delete", new.hash(), "--yes"];
    let (_, output) = world.run_command(1, &delete).await;
    assert!(output.contains("the shares on n1, n2 and n3"), "{output}");
    assert!(!output.contains("there too"), "{output}");
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_lost_cluster_is_recovered_while_the_full_key_stays_offline() {
    let (mut lost, old) = start_with_enrolled_key().await;
    let full_key = old.full_key(&lost);
    let offsite = directory();
    let dir = offsite.path().join("backup");
    let key = old.dir.join("whole.key");

    let retired = Split::run(
        &lost,
        path_str(&offsite.path().join("retired")),
        &["--key", path_str(&key)],
    )
    .await;
    Split::run(&lost, "used", &["--key", path_str(&key)])
        .await
        .import(&lost, &[1, 2, 3])
        .await;
    assert_signs_like(&mut lost, &full_key).await;

    lost.quorate(2, &["watermarks", "export", "--out", path_str(&dir)])
        .await;
    let backup = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    let out = offsite.path().join("new");
    let new = Split::run(&lost, path_str(&out), &["--key", path_str(&key)]).await;
    drop(lost);

    let world = start(&[]).await;
    let (succeeded, output) = world
        .run_command(1, &["setup", "--backup", path_str(&backup)])
        .await;
    assert!(
        !succeeded && output.contains("Keep the full key offline"),
        "{output}"
    );

    let first = format!("--first-level={CHAIN}=5000");
    let recover = [
        "cluster",
        "recover",
        "--yes",
        &first,
        "--watermarks",
        path_str(&backup),
    ];
    let (stored, output) = import_full_key(&world, 3, &full_key).await;
    assert!(stored, "{output}");
    fails_with(&world, 1, &recover, "n3 holds the full key").await;
    world
        .quorate(3, &["key", "delete", new.hash(), "--yes"])
        .await;

    retired.import(&world, &[1]).await;
    fails_with(&world, 1, &recover, "retired split").await;

    new.import(&world, &[1, 2, 3]).await;
    let (recovered, output) = world.run_command(1, &recover).await;
    assert!(
        recovered
            && output.contains("cannot stop it. Erase its disk")
            && !output.contains("unless it reaches"),
        "{output}"
    );
    assert!(output.contains("last copy of a key"), "{output}");

    let key = full_key.public_key();
    let [below, first] = [4_999, 5_000].map(|level| attestation(key, level_round(level, 0), 0));
    let outcome = sign(&world, key, &below).await;
    std::assert_matches!(outcome, Outcome::Refused(..));
    assert_eq!(
        sign(&world, key, &first).await.signature(),
        full_key.sign(&first)
    );
}
