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

async fn import_whole(world: &World, node: u64, whole: &SecretKey) -> (bool, String) {
    let file = world.dir().join("secret_keys");
    disk::write_atomically(&file, &[whole.reveal().as_bytes()]).unwrap();
    world
        .said(node, &["key", "import", "--file", text(&file)])
        .await
}

#[tokio::test]
async fn a_node_without_a_share_knows_that_the_key_is_shared() {
    let mut world = start(&[]).await;
    let split = Split::run(&world, "split", &[]).await;
    let whole = split.whole(&world);
    // Before anything is shared, this is a key like any other.
    assert!(import_whole(&world, 3, &whole).await.0);
    split.import(&world, &[1]).await;
    split.enroll(&world, &[]).await;
    check_finds(
        &world,
        2,
        Code::WholeKey,
        &format!("{} is on n3", split.hash()),
    )
    .await;
    assert!(
        !says(
            &world,
            3,
            &["key", "send", "--yes"],
            "shares are never sent"
        )
        .await
    );
    // The other node refuses it too.
    let admin =
        cli::local::AdminClient::new(&world.node(3).data_dir().join("admin.sock"), PATIENCE)
            .unwrap();
    let to = admin.status().await.unwrap().nodes[1].fingerprint;
    let sent = format!(
        "{:?}",
        admin.send_keys(&[to], &[whole.public_key().hash()]).await
    );
    assert!(sent.contains("threshold key are never sent"), "{sent}");
    says(
        &world,
        2,
        &["watermarks", "export"],
        r#""shared":true,"splits":{"newest":{"number":1,"#,
    )
    .await;
    (1..=3).for_each(|node| world.kill(node));
    let (stored, said) = import_whole(&world, 2, &whole).await;
    assert!(
        !stored && said.contains("full key of the threshold key"),
        "{said}"
    );
    assert_eq!([1, 2].map(|node| files(&world, node, "keys")), [1, 0]);
    let disk = world
        .quorate(
            2,
            &[
                "watermarks",
                "export",
                "--data-dir",
                text(&world.node(2).data_dir()),
            ],
        )
        .await;
    assert!(disk.contains(r#""shared":true"#), "{disk}");
}

#[tokio::test]
async fn a_retired_split_cannot_return() {
    let world = start(&[]).await;
    // A key in octez's format has no place for a number, as in version 0.6.0.
    let key = world.dir().join("secret_keys");
    disk::write_atomically(
        &key,
        &[SecretKey::generate(Curve::Bls12_381)
            .unwrap()
            .reveal()
            .as_bytes()],
    )
    .unwrap();
    let split = async |out, more: &[&str]| {
        Split::run(&world, out, &[&["--key", text(&key)], more].concat()).await
    };
    let is_refused = async |split: &Split, node| {
        let (stored, said) = split.give(&world, "import", node, node).await;
        !stored && said.contains("retired split")
    };
    let (first, second) = (split("a", &[]).await, split("b", &[]).await);
    first.import(&world, &[1, 2, 3]).await;
    first.enroll(&world, &[]).await;
    second.import(&world, &[1, 2, 3]).await;
    assert!(says(&world, 1, &["key", "check"], "deleted the old shares").await);
    assert!(is_refused(&first, 1).await);

    let numbered = [
        split("c", &["--number", "7"]).await,
        split("d", &["--number", "8"]).await,
    ];
    numbered[1].import(&world, &[1]).await;
    // The others have it from the hellos.
    check_finds(&world, 1, Code::RetiredShare, "On n2 and n3,").await;
    for other in [
        &numbered[0],
        &split("e", &["--number", "8"]).await,
        &split("f", &[]).await,
    ] {
        assert!(is_refused(other, 1).await && is_refused(other, 2).await);
    }
    numbered[1].import(&world, &[2, 3]).await;
    assert!(says(&world, 1, &["key", "check"], "deleted the old shares").await);
}

#[tokio::test]
async fn a_node_with_another_baker_does_not_count_as_a_spare() {
    let (mut world, _split) = enrolled().await;
    let other = SecretKey::generate(Curve::Ed25519).unwrap();
    let config = world.node(3).dir.join("node.toml");
    let wrong = fs::read_to_string(&config)
        .unwrap()
        .replace(BAKER, &other.public_key().to_string());
    disk::write_atomically(&config, &[wrong.as_bytes()]).unwrap();
    world.kill(3);
    world.start(3);
    says(
        &world,
        1,
        &["key", "check"],
        "does not trust the authorized key",
    )
    .await;
    let status = ["cluster", "status"];
    says(&world, 3, &status, "Fault tolerance: 0 nodes. Another").await;
    world.kill(1);
    says(&world, 2, &status, "Quorate is not signing: ").await;
}

#[tokio::test]
async fn old_shares_of_a_disabled_key_are_not_forgotten() {
    let (world, old) = enrolled().await;
    world
        .quorate(1, &["key", "disable", old.hash(), "--yes"])
        .await;
    let new = Split::run(&world, "new", &["--key", text(&old.dir.join("whole.key"))]).await;
    let check = ["key", "check"];
    new.import(&world, &[1, 2]).await;
    assert!(!says(&world, 1, &check, "n3: needs its share").await);
    new.import(&world, &[3]).await;
    assert!(says(&world, 1, &check, "deleted the old shares").await);
}

#[tokio::test]
async fn a_lost_cluster_is_recovered_without_the_whole_key() {
    let (mut lost, old) = enrolled().await;
    let (whole, safe) = (old.whole(&lost), directory());
    let dir = safe.path().join("backup");
    let key = old.dir.join("whole.key");
    let retired = Split::run(
        &lost,
        text(&safe.path().join("retired")),
        &["--key", text(&key)],
    )
    .await;
    Split::run(&lost, "used", &["--key", text(&key)])
        .await
        .import(&lost, &[1, 2, 3])
        .await;
    signs(&mut lost, &whole).await;
    lost.quorate(2, &["watermarks", "export", "--out", text(&dir)])
        .await;
    let backup = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    let out = safe.path().join("new");
    let new = Split::run(&lost, text(&out), &["--key", text(&key)]).await;
    drop(lost);

    let world = start(&[]).await;
    let (began, said) = world.said(1, &["setup", "--backup", text(&backup)]).await;
    assert!(
        !began && said.contains("Keep the full key offline"),
        "{said}"
    );
    let first = format!("--first-level={CHAIN}=5000");
    let recover = [
        "cluster",
        "recover",
        "--yes",
        &first,
        "--watermarks",
        text(&backup),
    ];
    assert!(import_whole(&world, 3, &whole).await.0);
    assert!(!says(&world, 1, &recover, "n3 holds the full key").await);
    world
        .quorate(3, &["key", "delete", new.hash(), "--yes"])
        .await;
    retired.import(&world, &[1]).await;
    assert!(!says(&world, 1, &recover, "retired split").await);
    new.import(&world, &[1, 2, 3]).await;
    let (recovered, said) = world.said(1, &recover).await;
    assert!(
        recovered
            && said.contains("cannot stop it. Erase its disk")
            && !said.contains("unless it reaches"),
        "{said}"
    );
    assert!(said.contains("last copy of a key"), "{said}");
    let key = whole.public_key();
    let [below, first] = [4_999, 5_000].map(|level| attestation(key, level_round(level, 0), 0));
    assert!(matches!(
        ask(&world, key, &below).await,
        Outcome::Refused(..)
    ));
    assert_eq!(
        ask(&world, key, &first).await.signature(),
        whole.sign(&first)
    );
}
