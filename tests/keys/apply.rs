//! `quorate key apply` applies a file completely or not at all.

use std::fmt::Write as _;

use rules::state::KEYS_MAX;
use tezos::{Curve, SecretKey};

use crate::support::world::{CHAIN, World};

#[tokio::test]
async fn apply_enrolls_all_keys_of_a_file_or_none() {
    let world = World::of(&[Curve::Ed25519]).await;
    // The cluster already has one key, so this file has one too many.
    let mut keys: Vec<String> = (0..KEYS_MAX)
        .map(|_| {
            let secret = SecretKey::generate(Curve::Ed25519).unwrap();
            secret.public_key().to_string()
        })
        .collect();

    let file = world.dir().join("keys.toml");
    let write = |keys: &[String]| {
        let mut text = String::new();
        for key in keys {
            writeln!(text, "[[key]]\npublic_key = \"{key}\"").unwrap();
            writeln!(text, "chains = {{ {CHAIN} = 7 }}").unwrap();
        }
        raft_store::disk::write_atomically(&file, &[text.as_bytes()]).unwrap();
    };
    let apply = ["key", "apply", file.to_str().unwrap(), "--yes"];

    write(&keys);
    let (succeeded, output) = world.run_command(2, &apply).await;
    assert!(
        !succeeded && output.contains("1025 keys exceed the maximum of 1024"),
        "{output}"
    );
    assert!(output.contains("nothing was changed"), "{output}");
    assert_eq!(count_enrolled(&world).await, 1);

    keys.truncate(3);
    write(&keys);
    let (succeeded, output) = world.run_command(2, &apply).await;
    assert!(succeeded, "{output}");
    assert_eq!(count_enrolled(&world).await, 4);
}

async fn count_enrolled(world: &World) -> usize {
    let leader = world.leader().await;
    let reports = world.cluster.key_reports(leader).await.unwrap();
    reports
        .iter()
        .filter(|report| report.enrolled.is_some())
        .count()
}
