//! Mistakes and losses in a cluster that signs with a shared key.

use super::*;
use crate::support::world::{directory, level_round};

/// Returns a cluster with an enrolled key, and the files of its split.
async fn enrolled() -> (World, Split) {
    let world = start(&[]).await;
    let split = Split::run(&world, "split", &[]).await;
    split.import(&world, &[1, 2, 3]).await;
    split.enroll(&world, &[]).await;
    (world, split)
}

#[tokio::test]
async fn a_node_with_another_baker_does_not_count_as_a_spare() {
    let (mut world, _split) = enrolled().await;
    let other = SecretKey::generate(Curve::Ed25519).unwrap();
    let config = world.node(3).dir.join("node.toml");
    let wrong = fs::read_to_string(&config).unwrap().replace(BAKER, &other.public_key().to_string());
    disk::write_atomically(&config, &[wrong.as_bytes()]).unwrap();
    world.kill(3);
    world.start(3);
    says(&world, 1, &["key", "check"], "is not in `bakers`").await;
    let status = ["cluster", "status"];
    says(&world, 3, &status, "0 of 3 nodes may fail now").await;
    world.kill(1);
    says(&world, 2, &status, "your baker gets no signatures: ").await;
}

#[tokio::test]
async fn old_shares_of_a_disabled_key_are_not_forgotten() {
    let (world, old) = enrolled().await;
    world.quorate(1, &["key", "disable", old.hash(), "--yes"]).await;
    let new = Split::run(&world, "new", &["--key", text(&old.dir.join("whole.key"))]).await;
    let check = ["key", "check"];
    new.import(&world, &[1, 2]).await;
    assert!(!says(&world, 1, &check, "node 3: it lacks the newest share").await);
    new.import(&world, &[3]).await;
    assert!(says(&world, 1, &check, "deleted the old shares").await);
}

#[tokio::test]
async fn a_lost_cluster_is_recovered_without_the_whole_key() {
    let (mut lost, old) = enrolled().await;
    let (whole, safe) = (old.whole(&lost), directory());
    let dir = safe.path().join("backup");
    signs(&mut lost, &whole).await;
    lost.quorate(2, &["watermarks", "export", "--out", text(&dir)]).await;
    let backup = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    let (key, out) = (old.dir.join("whole.key"), safe.path().join("new"));
    let new = Split::run(&lost, text(&out), &["--key", text(&key)]).await;
    drop(lost);

    let world = start(&[]).await;
    let (began, said) = world.said(1, &["setup", "--backup", text(&backup)]).await;
    assert!(!began && said.contains("Keep the whole key offline"), "{said}");
    new.import(&world, &[1, 2, 3]).await;
    let first = format!("--first-level={CHAIN}=5000");
    let recover = ["cluster", "recover", "--yes", &first, "--watermarks", text(&backup)];
    world.quorate(1, &recover).await;
    let key = whole.public_key();
    let [below, first] = [4_999, 5_000].map(|level| attestation(key, level_round(level, 0), 0));
    assert!(matches!(ask(&world, key, &below).await, Outcome::Refused(..)));
    assert_eq!(ask(&world, key, &first).await.signature(), whole.sign(&first));
}
