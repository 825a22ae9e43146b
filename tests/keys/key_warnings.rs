//! Commands that could make a baker miss signatures warn before they change anything.

use std::fs;

use serde_json::json;
use tezos::{Curve, Kind, SecretKey};

use crate::keys::migrate::{backdate_files, import_new_key};
use crate::support::world::{CHAIN, World, attestation, directory, level_round};

/// Runs `quorate key` and returns its output. Without `--yes`, it stops at the confirmation prompt.
async fn run_key_command(world: &World, line: &str) -> String {
    let args: Vec<_> = ["key"].into_iter().chain(line.split(' ')).collect();
    world.run_command(1, &args).await.1
}

#[track_caller]
fn assert_contains(output: &str, part: &str) {
    assert!(output.contains(part), "no {part:?} in: {output}");
}

#[tokio::test]
async fn a_tz4_key_needs_its_companion_key() {
    let world = World::of(&[Curve::Ed25519]).await;
    let [consensus, companion, other] = [(); 3].map(|()| {
        SecretKey::generate(Curve::Bls12_381)
            .unwrap()
            .public_key()
            .clone()
    });

    // The wallet has two copies of the watermark file, and the higher watermark must win.
    let wallet = directory();
    let watermarks =
        json!([{ "delegate": consensus.hash(), "highwatermark": { "round": 0, "level": 9 } }]);
    let watermarks =
        json!({ "blocks": [], "preattestations": watermarks, "attestations": watermarks });
    let file = wallet.path().join(format!("{CHAIN:.13}_highwatermarks"));
    fs::write(&file, watermarks.to_string()).unwrap();
    fs::rename(&file, file.with_extension("1")).unwrap();
    fs::write(&file, watermarks.to_string().replace(":9", ":8")).unwrap();
    backdate_files(wallet.path());

    let enroll = format!(
        "enroll --watermarks octez-baker:{} {consensus}",
        wallet.path().display()
    );
    let missing = "WARNING: no companion key is enabled";
    assert_contains(&run_key_command(&world, &enroll).await, missing);
    let output = run_key_command(&world, &format!("{enroll} {other} --yes")).await;
    assert_contains(&output, "no high watermark for");
    let output = run_key_command(&world, &format!("{enroll} --companion {consensus} --yes")).await;
    assert_contains(&output, "listed twice");

    let make_stale = || {
        for file in [&file.with_extension("1"), &file] {
            fs::File::open(file)
                .unwrap()
                .set_modified(std::time::UNIX_EPOCH)
                .unwrap();
        }
    };
    make_stale();
    let output = run_key_command(&world, &enroll).await;
    assert_contains(&output, "this baker has signed nothing for");
    backdate_files(wallet.path());

    // By the time that a script repeats the command, the files are bound to be old.
    let enroll_both = format!("{enroll} --companion {companion} --yes");
    for _ in 0..2 {
        let output = run_key_command(&world, &enroll_both).await;
        assert_eq!(output.matches("from level 9").count(), 2, "{output}");
        assert!(!output.contains("WARNING"), "{output}");
        make_stale();
    }

    // A baker that signs through Quorate keeps updating its own files.
    let modified = std::time::SystemTime::now();
    fs::File::open(&file)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    let output = run_key_command(&world, &enroll_both).await;
    assert_contains(&output, "omit `--watermarks`");

    // Nothing is enrolled if one of two keys is refused, as a tz1 companion key is.
    let second = format!("enroll --chain {CHAIN}=9 {other}");
    let tz1 = import_new_key(&world, Curve::Ed25519).await.hash();
    let output = run_key_command(&world, &format!("{second} {tz1} --role companion --yes")).await;
    assert_contains(&output, &format!("enroll {tz1}: "));
    assert_contains(&output, "nothing was changed");
    assert_contains(&run_key_command(&world, &second).await, missing);
    let output = run_key_command(&world, &format!("disable {}", companion.hash())).await;
    assert_contains(&output, missing);
}

#[tokio::test]
async fn an_edit_warns_about_the_permissions_it_removes() {
    let world = World::of(&[Curve::Ed25519]).await;
    let first = world.key(Curve::Ed25519);
    let second = import_new_key(&world, Curve::Secp256k1).await;
    let hash = second.hash();

    let chains = format!("--chain {CHAIN}=3 --chain {CHAIN}=9 --chain {CHAIN}=7 --chain mainnet=5");
    let output = run_key_command(
        &world,
        &format!("enroll {hash} {chains} --operation reveal --yes"),
    )
    .await;
    assert_contains(&output, &format!("{CHAIN} from level 9"));

    // The command that `enroll` suggests for voting must work without warnings.
    let (_, advice) = output.split_once("vote, run `quorate key ").unwrap();
    let allow_voting = advice.split('`').next().unwrap();
    let output = run_key_command(&world, &format!("{allow_voting} --yes")).await;
    assert!(
        output.contains("yay, nay, pass\n")
            && !output.to_lowercase().contains("warning")
            && output.starts_with("done"),
        "{output}"
    );

    let edit =
        async |options: &str| run_key_command(&world, &format!("edit {hash} {options}")).await;
    let output = edit("--operation stake").await;
    assert_contains(&output, "--operation reveal --operation ballot");

    let at = level_round(9, 0);
    world
        .sign_with_retry(&[1], &second, &attestation(&second, at, 0))
        .await
        .signature();
    world
        .wait_for_watermark(1, &second, Kind::Attestation, at)
        .await;
    let output = edit("--chain mainnet=5").await;
    assert_contains(&output, &format!("has signed on {CHAIN} in the last hour"));
    let output = edit(&format!("--chain {CHAIN}=9")).await;
    assert_contains(&output, "removes `--chain NetXdQprcVkpaWU=5`");
    assert!(!output.contains("last hour"), "{output}");

    let output = edit(&format!("--authorized-key {first} --yes")).await;
    assert_contains(
        &output,
        &format!("authorized keys, but not {}", first.hash()),
    );
    let output = run_key_command(&world, &format!("enroll {hash} {chains}")).await;
    assert_contains(&output, &format!("authorized keys: {} ", first.hash()));
    assert_contains(&edit("--ballot none").await, "cannot vote");

    let other = format!("edit {} --authorized-key", first.hash());
    let output = run_key_command(&world, &format!("{other} {second}")).await;
    assert_contains(&output, "different authorized keys");
    let output = run_key_command(&world, &format!("{other} unencrypted:{first}")).await;
    assert!(!output.contains("WARNING"));
}
