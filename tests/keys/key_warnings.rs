//! Commands that could make a baker miss signatures warn before they change anything.

use std::fs;

use serde_json::json;
use tezos::{Curve, Kind, SecretKey};

use crate::keys::migrate::{a_minute_passes, imported};
use crate::support::world::{CHAIN, World, attestation, directory, level_round};

/// Runs `quorate key` and returns its output. Without `--yes`, it stops at the confirmation prompt.
async fn key(world: &World, line: &str) -> String {
    let words: Vec<_> = ["key"].into_iter().chain(line.split(' ')).collect();
    world.said(1, &words).await.1
}

#[track_caller]
fn says(said: &str, part: &str) {
    assert!(said.contains(part), "no {part:?} in: {said}");
}

#[tokio::test]
async fn a_tz4_key_needs_its_companion_key() {
    let world = World::of(&[Curve::Ed25519]).await;
    let [one, companion, other] = [(); 3].map(|()| {
        SecretKey::generate(Curve::Bls12_381)
            .unwrap()
            .public_key()
            .clone()
    });

    // The wallet has two copies of the watermark file, and the higher watermark must win.
    let wallet = directory();
    let marks = json!([{ "delegate": one.hash(), "highwatermark": { "round": 0, "level": 9 } }]);
    let marks = json!({ "blocks": [], "preattestations": marks, "attestations": marks });
    let file = wallet.path().join(format!("{CHAIN:.13}_highwatermarks"));
    fs::write(&file, marks.to_string()).unwrap();
    fs::rename(&file, file.with_extension("1")).unwrap();
    fs::write(&file, marks.to_string().replace(":9", ":8")).unwrap();
    a_minute_passes(wallet.path());

    let enroll = format!(
        "enroll --watermarks octez-baker:{} {one}",
        wallet.path().display()
    );
    let missing = "WARNING: no companion key";
    says(&key(&world, &enroll).await, missing);
    let said = key(&world, &format!("{enroll} {other} --yes")).await;
    says(&said, "no high watermark for");
    let said = key(&world, &format!("{enroll} --companion {one} --yes")).await;
    says(&said, "listed twice");

    let said = key(&world, &format!("{enroll} --companion {companion} --yes")).await;
    assert_eq!(said.matches("from level 9").count(), 2, "{said}");
    assert!(!said.contains("WARNING"), "{said}");

    for file in [file.with_extension("1"), file] {
        fs::File::open(file)
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
    }
    let said = key(&world, &enroll).await;
    says(&said, "this baker has signed nothing for");

    // Nothing is enrolled if one of two keys is refused.
    let second = format!("enroll --chain {CHAIN}=9 {other}");
    let said = key(&world, &format!("{second} --companion {companion} --yes")).await;
    says(&said, "nothing was changed");
    says(&key(&world, &second).await, missing);
    let said = key(&world, &format!("disable {}", companion.hash())).await;
    says(&said, missing);
}

#[tokio::test]
async fn an_edit_shows_what_a_baker_loses() {
    let world = World::of(&[Curve::Ed25519]).await;
    let first = world.key(Curve::Ed25519);
    let second = imported(&world, Curve::P256).await;
    let hash = second.hash();

    let chains = format!("--chain {CHAIN}=3 --chain {CHAIN}=9 --chain {CHAIN}=7 --chain mainnet=5");
    let said = key(
        &world,
        &format!("enroll {hash} {chains} --operation reveal --yes"),
    )
    .await;
    says(&said, &format!("{CHAIN} from level 9"));

    // The command that `enroll` suggests for voting must work without warnings.
    let (_, advice) = said
        .split_once("vote and stake, run `quorate key ")
        .unwrap();
    let allow_voting = advice.split('`').next().unwrap();
    let said = key(&world, &format!("{allow_voting} --yes")).await;
    assert!(
        said.contains("yay, nay, pass\n")
            && !said.to_lowercase().contains("warning")
            && said.starts_with("done"),
        "{said}"
    );

    let edit = async |options: &str| key(&world, &format!("edit {hash} {options}")).await;
    let said = edit("--operation stake").await;
    says(&said, "--operation reveal --operation ballot");

    let at = level_round(9, 0);
    world
        .insist(&[1], &second, &attestation(&second, at, 0))
        .await
        .signature();
    world.marked(1, &second, Kind::Attestation, at).await;
    let said = edit("--chain mainnet=5").await;
    says(&said, &format!("has signed on {CHAIN} in the last hour"));
    let said = edit(&format!("--chain {CHAIN}=9")).await;
    says(&said, "removes `--chain NetXdQprcVkpaWU=5`");
    assert!(!said.contains("last hour"), "{said}");

    let said = edit(&format!("--authorized-key {first} --yes")).await;
    says(&said, &format!("authorized keys, but not {}", first.hash()));
    let said = key(&world, &format!("enroll {hash} {chains}")).await;
    says(&said, &format!("--authorized-key {first}`, because"));
    says(&edit("--ballot none").await, "cannot vote");

    let other = format!("edit {} --authorized-key", first.hash());
    let said = key(&world, &format!("{other} {second}")).await;
    says(&said, "different authorized keys");
    let said = key(&world, &format!("{other} unencrypted:{first}")).await;
    assert!(!said.contains("WARNING"));
}
