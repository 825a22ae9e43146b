//! Which request keys a share signs for, whatever one node writes into the state.

use super::*;

/// Returns a new request key, and its secret.
fn request_key() -> (String, String) {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    (secret.public_key().to_string(), secret.reveal().to_string())
}

async fn authorize(world: &World, split: &Split, baker: &str) {
    world
        .quorate(
            3,
            &[
                "key",
                "edit",
                split.hash(),
                "--authorized-key",
                baker,
                "--yes",
            ],
        )
        .await;
}

async fn signs_for(baker: &str, world: &mut World, split: &Split) -> bool {
    let key: PublicKey = split.made["public_key"].as_str().unwrap().parse().unwrap();
    let message = attestation(&key, world.next_level_round(), 0);
    match ask_as(baker, world, &key, &message).await {
        Outcome::Signed(_) => true,
        Outcome::Refused(403, _) => false,
        other => panic!("{other:?}"),
    }
}

async fn restart(world: &mut World, change: impl Fn(String) -> String) {
    for node in [1, 2, 3] {
        let config = world.node(node).config();
        disk::write_atomically(
            &config,
            &[change(fs::read_to_string(&config).unwrap()).as_bytes()],
        )
        .unwrap();
        world.kill(node);
        world.start(node);
    }
    world.ready().await;
}

/// Waits until all nodes have followed the authorized keys.
async fn is_checked(world: &World) {
    let check = || async {
        world
            .node(1)
            .run(&["key", "check"])
            .await
            .map_err(|error| error.what)
    };
    wait_for("key check", PATIENCE, check).await.unwrap();
}

#[tokio::test]
async fn a_replaced_request_key_stays_revoked() {
    let (mut world, (new, new_secret)) = (start(&[]).await, request_key());
    let split = Split::run(&world, "split", &[]).await;
    split.import(&world, &[1, 2, 3]).await;
    split.enroll(&world, &[]).await;
    // A mistake can be undone.
    authorize(&world, &split, &new).await;
    says(&world, 1, &["key", "check"], "n3: this node does not trust").await;
    authorize(&world, &split, BAKER).await;
    is_checked(&world).await;

    restart(&mut world, |text| {
        text.replace(BAKER, &format!("{BAKER}', '{new}"))
    })
    .await;
    assert!(
        !says(
            &world,
            1,
            &["key", "check"],
            &format!("signs for {new}, which is not its authorized key")
        )
        .await
    );
    authorize(&world, &split, &new).await;
    is_checked(&world).await;
    restart(&mut world, |text| text).await;
    assert!(signs_for(&new_secret, &mut world, &split).await);
    authorize(&world, &split, BAKER).await;
    assert!(!signs_for(BAKER_SECRET, &mut world, &split).await);

    for node in [1, 2, 3] {
        world
            .quorate(
                node,
                &["key", "trust", split.hash(), "--authorized-key", BAKER],
            )
            .await;
    }
    is_checked(&world).await;
    assert!(signs_for(BAKER_SECRET, &mut world, &split).await);
}

#[tokio::test]
async fn the_request_key_of_one_baker_gets_nothing_of_another() {
    let (mut world, (other, other_secret)) = (start(&[]).await, request_key());
    restart(&mut world, |text| {
        text.replace(BAKER, &format!("{BAKER}', '{other}"))
    })
    .await;
    let (ours, theirs) = (
        Split::run(&world, "a", &[]).await,
        Split::run(&world, "b", &[]).await,
    );
    for (split, baker) in [(&ours, BAKER), (&theirs, &other)] {
        split.import(&world, &[1, 2, 3]).await;
        split.enroll(&world, &["--authorized-key", baker]).await;
    }
    is_checked(&world).await;
    authorize(&world, &ours, &other).await;
    assert!(signs_for(&other_secret, &mut world, &theirs).await);
    assert!(!signs_for(&other_secret, &mut world, &ours).await);
}

#[tokio::test]
async fn two_keys_of_a_baker_change_their_request_key_in_turn() {
    let (mut world, (new, new_secret)) = (start(&[]).await, request_key());
    let splits = [
        Split::run(&world, "a", &[]).await,
        Split::run(&world, "b", &[]).await,
    ];
    for split in &splits {
        split.import(&world, &[1, 2, 3]).await;
        split.enroll(&world, &[]).await;
    }
    authorize(&world, &splits[1], &new).await;
    for node in [1, 2, 3] {
        let both = ["--authorized-key", BAKER, "--authorized-key", &new];
        world
            .quorate(
                node,
                &[
                    &["key", "trust", splits[0].hash(), splits[1].hash()],
                    &both[..],
                ]
                .concat(),
            )
            .await;
    }
    assert!(signs_for(&new_secret, &mut world, &splits[1]).await);
    says(
        &world,
        1,
        &["key", "check"],
        &format!("signs for {new}, which is not its authorized key"),
    )
    .await;
    authorize(&world, &splits[0], &new).await;
    assert!(signs_for(&new_secret, &mut world, &splits[0]).await);
}

#[tokio::test]
async fn a_second_baker_of_a_shared_key_still_conflicts() {
    let (mut world, (other, other_secret)) = (start(&[]).await, request_key());
    let split = Split::run(&world, "split", &[]).await;
    split.import(&world, &[1, 2, 3]).await;
    split.enroll(&world, &[]).await;
    let both = [
        split.hash(),
        "--authorized-key",
        BAKER,
        "--authorized-key",
        &other,
    ];
    for node in [1, 2, 3] {
        world
            .quorate(node, &[&["key", "trust"], &both[..]].concat())
            .await;
    }
    assert!(
        says(
            &world,
            1,
            &[&["key", "edit", "--yes"], &both[..]].concat(),
            "so run only one baker"
        )
        .await
    );
    let (key, at) = (
        split.whole(&world).public_key().clone(),
        world.next_level_round(),
    );
    ask(&world, &key, &attestation(&key, at, 0))
        .await
        .signature();
    let text = ask_as(&other_secret, &world, &key, &attestation(&key, at, 1))
        .await
        .conflict();
    assert!(
        text.contains("already signed with different data"),
        "{text}"
    );
    assert!(signs_for(&other_secret, &mut world, &split).await);
    check_finds(&world, 2, Code::SharedBakers, split.hash()).await;
}
