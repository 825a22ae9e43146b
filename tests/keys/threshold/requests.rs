//! Request authentication for threshold keys. Each node decides for itself which authorized keys
//! it trusts, so that one compromised node can't obtain signatures by editing the key's policy.

use tezos::authentication::authentication_message;

use super::*;
use crate::support::raw;
use crate::support::world::quoted;

/// Returns the public key and the secret key, in that order.
fn generate_authorized_key() -> (String, String) {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    (secret.public_key().to_string(), secret.reveal().to_string())
}

async fn authorize(world: &World, split: &Split, baker: &str) {
    let hash = split.hash();
    let args = ["key", "edit", hash, "--authorized-key", baker, "--yes"];
    world.quorate(3, &args).await;
}

async fn signs_for(baker: &str, world: &mut World, split: &Split) -> bool {
    let key: PublicKey = split.report["public_key"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let message = attestation(&key, world.next_level_round(), 0);
    match sign_as(baker, world, &key, &message).await {
        Outcome::Signed(_) => true,
        Outcome::Refused(403, _) => false,
        other => panic!("{other:?}"),
    }
}

/// Applies `change` to each node's `node.toml` and restarts the node.
async fn reconfigure_and_restart(world: &mut World, change: impl Fn(String) -> String) {
    for node in [1, 2, 3] {
        let config = world.node(node).config();
        let changed = change(fs::read_to_string(&config).unwrap());
        disk::write_atomically(&config, &[changed.as_bytes()]).unwrap();

        world.kill(node);
        world.start(node);
    }
    world.ready().await;
}

/// Waits until `key check` passes, which means that every node trusts the current authorized keys.
async fn wait_for_key_check(world: &World) {
    let check = || async {
        world
            .node(1)
            .run(&["key", "check"])
            .await
            .map_err(|error| error.message)
    };
    wait_for("key check", PATIENCE, check).await.unwrap();
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_replaced_authorized_key_stays_revoked() {
    let mut world = start(&[]).await;
    let (new, new_secret) = generate_authorized_key();
    let split = Split::run(&world, "split", &[]).await;
    split.import(&world, &[1, 2, 3]).await;
    split.enroll(&world, &[]).await;

    // Authorizing an untrusted key by mistake can be undone.
    authorize(&world, &split, &new).await;
    wait_for_output(&world, 1, &["key", "check"], "n3: this node does not trust").await;
    authorize(&world, &split, BAKER).await;
    wait_for_key_check(&world).await;

    reconfigure_and_restart(&mut world, |text| {
        text.replace(BAKER, &format!("{BAKER}', '{new}"))
    })
    .await;
    let problem = format!("signs for {new}, which is not its authorized key");
    fails_with(&world, 1, &["key", "check"], &problem).await;
    authorize(&world, &split, &new).await;
    wait_for_key_check(&world).await;

    // Neither a restart nor a policy edit brings the old key back.
    reconfigure_and_restart(&mut world, |text| text).await;
    assert!(signs_for(&new_secret, &mut world, &split).await);
    authorize(&world, &split, BAKER).await;
    assert!(!signs_for(BAKER_SECRET, &mut world, &split).await);

    // Running `key trust` on each node does.
    let trust = ["key", "trust", split.hash(), "--authorized-key", BAKER];
    for node in [1, 2, 3] {
        world.quorate(node, &trust).await;
    }
    wait_for_key_check(&world).await;
    assert!(signs_for(BAKER_SECRET, &mut world, &split).await);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn one_bakers_authorized_key_cannot_use_another_bakers_shares() {
    let mut world = start(&[]).await;
    let (other, other_secret) = generate_authorized_key();
    reconfigure_and_restart(&mut world, |text| {
        text.replace(BAKER, &format!("{BAKER}', '{other}"))
    })
    .await;

    let ours = Split::run(&world, "a", &[]).await;
    let theirs = Split::run(&world, "b", &[]).await;
    for (split, baker) in [(&ours, BAKER), (&theirs, &other)] {
        split.import(&world, &[1, 2, 3]).await;
        split.enroll(&world, &["--authorized-key", baker]).await;
    }
    wait_for_key_check(&world).await;

    authorize(&world, &ours, &other).await;
    assert!(signs_for(&other_secret, &mut world, &theirs).await);
    assert!(!signs_for(&other_secret, &mut world, &ours).await);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_bakers_two_keys_can_rotate_their_authorized_key_separately() {
    let mut world = start(&[]).await;
    let (new, new_secret) = generate_authorized_key();
    let splits = [
        Split::run(&world, "a", &[]).await,
        Split::run(&world, "b", &[]).await,
    ];
    for split in &splits {
        split.import(&world, &[1, 2, 3]).await;
        split.enroll(&world, &[]).await;
    }

    authorize(&world, &splits[1], &new).await;
    let trust_both = [
        "key",
        "trust",
        splits[0].hash(),
        splits[1].hash(),
        "--authorized-key",
        BAKER,
        "--authorized-key",
        &new,
    ];
    for node in [1, 2, 3] {
        world.quorate(node, &trust_both).await;
    }
    assert!(signs_for(&new_secret, &mut world, &splits[1]).await);
    let problem = format!("signs for {new}, which is not its authorized key");
    wait_for_output(&world, 1, &["key", "check"], &problem).await;

    authorize(&world, &splits[0], &new).await;
    assert!(signs_for(&new_secret, &mut world, &splits[0]).await);
}

#[tokio::test]
async fn a_second_baker_of_a_threshold_key_still_conflicts() {
    let mut world = start(&[]).await;
    let (other, other_secret) = generate_authorized_key();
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
    let edit = [&["key", "edit", "--yes"], &both[..]].concat();
    succeeds_with(&world, 1, &edit, "so run only one baker").await;

    let key = split.full_key(&world).public_key().clone();
    let at = world.next_level_round();
    sign(&world, &key, &attestation(&key, at, 0))
        .await
        .signature();
    let text = sign_as(&other_secret, &world, &key, &attestation(&key, at, 1))
        .await
        .conflict();
    assert!(
        text.contains("already signed with different data"),
        "{text}"
    );

    assert!(signs_for(&other_secret, &mut world, &split).await);
    wait_for_finding(&world, 2, Code::SharedBakers, split.hash()).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn shareholders_accept_a_request_from_a_newer_octez() {
    let mut world = start(&[]).await;
    let split = Split::run(&world, "split", &[]).await;
    split.import(&world, &[1, 2, 3]).await;
    split.enroll(&world, &[]).await;
    let full_key = split.full_key(&world);
    assert_signs_like(&mut world, &full_key).await;

    let hash = full_key.public_key().hash();
    let mut block = consensus(
        Curve::Bls12_381,
        Kind::Block,
        CHAIN,
        world.next_level_round(),
        0,
    );
    block.extend(b"a new field");
    let baker = SecretKey::parse(BAKER_SECRET).unwrap();
    let authentication = baker.sign(&authentication_message(&hash, &block));

    let path = format!("/keys/{hash}?version=4&new=1&authentication={authentication}");
    let response =
        raw::exchange_until_decided(world.port(1), &raw::post(&path, &quoted(&block))).await;
    assert_eq!(response.signature(), full_key.sign(&block).to_string());
}
