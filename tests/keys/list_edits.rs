//! `quorate key edit --add-*` and `--remove-*`, which change single items in a policy's lists.

use cli::dev::message::consensus;
use node::admin::{KeyPolicyReport, WatermarkExport};
use rules::state::{Chains, Policy};
use tezos::{ChainId, Curve, Kind, PublicKey, SecretKey};
use tokio::process::Command;

use crate::support::baker::Baker;
use crate::support::terminal::Terminal;
use crate::support::world::{CHAIN, Outcome, World, level_round, quorate};

const CURVE: Curve = Curve::Ed25519;
const OTHER_CHAIN: ChainId = ChainId([1, 2, 3, 4]);

#[tokio::test]
async fn list_edits_keep_the_rest_of_the_policy() {
    let world = World::of(&[CURVE]).await;
    edit(
        &world,
        "--kind block,attestation --operation reveal,ballot --ballot yay,nay",
    )
    .await;
    let before = report(&world).await.policy;

    edit(
        &world,
        "--add-kind preattestation --remove-kind block \
         --add-operation stake,unstake --add-operation ballot --remove-operation reveal \
         --add-ballot pass --remove-ballot nay",
    )
    .await;

    let expected = Policy {
        kinds: [Kind::Preattestation, Kind::Attestation].into(),
        operations: ["ballot", "stake", "unstake"]
            .map(|name| name.parse().unwrap())
            .into(),
        ballots: ["yay", "pass"].map(|name| name.parse().unwrap()).into(),
        ..before
    };
    assert_eq!(report(&world).await.policy, expected);
    sign(&world, Kind::Preattestation, CHAIN, 5)
        .await
        .signature();
    assert_forbidden(&sign(&world, Kind::Block, CHAIN, 5).await);
}

#[tokio::test]
async fn an_added_chain_signs_from_its_first_level_and_a_removed_one_stops() {
    let world = World::of(&[CURVE]).await;
    edit(&world, &format!("--chain {CHAIN}=5")).await;
    assert_forbidden(&sign(&world, Kind::Block, OTHER_CHAIN, 20).await);

    edit(&world, &format!("--add-chain {OTHER_CHAIN}=20")).await;
    for (chain, first_level) in [(CHAIN, 5), (OTHER_CHAIN, 20)] {
        sign(&world, Kind::Block, chain, first_level - 1)
            .await
            .conflict();
        sign(&world, Kind::Block, chain, first_level)
            .await
            .signature();
    }

    edit(&world, &format!("--remove-chain {CHAIN}")).await;
    assert_eq!(
        report(&world).await.policy.chains,
        Chains::Listed([(OTHER_CHAIN, level_round(20, 0).level)].into())
    );
    assert_forbidden(&sign(&world, Kind::Block, CHAIN, 6).await);
    sign(&world, Kind::Block, OTHER_CHAIN, 21).await.signature();
}

#[tokio::test]
async fn authorized_keys_are_added_and_revoked_one_at_a_time() {
    let world = World::of(&[CURVE]).await;
    let [old, new] = Baker::unauthorized_pair(&world, CURVE);
    let attest = async |baker: &Baker, level| baker.sign(Kind::Attestation, (level, 0), 0).await;

    edit(
        &world,
        &format!("--add-authorized-key {}", old.authorized_key),
    )
    .await;
    attest(&old, 10).await.signature();
    assert_forbidden(&attest(&new, 11).await);

    edit(
        &world,
        &format!("--add-authorized-key {}", new.authorized_key),
    )
    .await;
    attest(&old, 20).await.signature();
    attest(&new, 21).await.signature();

    edit(
        &world,
        &format!("--remove-authorized-key {}", old.authorized_key.hash()),
    )
    .await;
    assert_forbidden(&attest(&old, 30).await);
    attest(&new, 30).await.signature();
}

#[tokio::test]
async fn a_rejected_list_edit_changes_nothing_even_with_yes() {
    let world = World::of(&[CURVE]).await;
    assert_rejected(&world, "--add-chain mainnet=5", 1, "any chain").await;

    let baker = random_key();
    edit(
        &world,
        &format!("--chain {CHAIN}=5 --authorized-key {baker} --operation reveal --ballot none"),
    )
    .await;

    let remove_last_key = format!("--remove-authorized-key {baker}");
    let remove_unknown_key = format!("--remove-authorized-key {}", random_key());
    let remove_last_chain = format!("--remove-chain {CHAIN}");
    let lower_first_level = format!("--add-chain {CHAIN}=4");
    for (options, reason) in [
        (remove_last_key.as_str(), "`--authorized-key none`"),
        (&remove_unknown_key, "not among"),
        (&remove_last_chain, "`quorate key disable`"),
        (&lower_first_level, "from level 5"),
        ("--remove-kind block --remove-operation stake", "not among"),
        ("--remove-ballot yay", "no ballots"),
        (
            "--add-kind block --remove-kind block",
            "both add and remove",
        ),
        ("--add-operation stake --generation 1", "generation 1"),
    ] {
        assert_rejected(&world, options, 1, reason).await;
    }
    assert_rejected(
        &world,
        "--add-ballot yay --ballot nay",
        64,
        "cannot be used with",
    )
    .await;
}

#[tokio::test]
async fn a_list_edit_does_not_undo_a_change_made_during_its_prompt() {
    let world = World::of(&[CURVE]).await;
    edit(&world, "--operation reveal,transaction").await;

    let add_stake = format!("key edit {} --add-operation stake", world.key(CURVE).hash());
    let terminal = Terminal::on_node(&world, 2, &add_stake).play("... continue:");

    edit(&world, "--remove-operation transaction").await;
    let revoked = report(&world).await;

    terminal.exits_with(1, "«yes» ... generation ...");
    assert_eq!(report(&world).await.policy, revoked.policy);
}

/// Edits the key on node 1, and returns the exit code and standard error.
async fn try_edit(world: &World, options: &str) -> (Option<i32>, String) {
    let output = Command::new(quorate())
        .args(["key", "edit", &world.key(CURVE).hash().to_string(), "--yes"])
        .args(options.split(' '))
        .arg("--config")
        .arg(world.node(1).config())
        .output()
        .await
        .unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

async fn edit(world: &World, options: &str) {
    let (code, error) = try_edit(world, options).await;
    assert_eq!(code, Some(0), "{options}: {error}");
}

async fn assert_rejected(world: &World, options: &str, expected_code: i32, reason: &str) {
    let before = report(world).await;

    let (code, error) = try_edit(world, options).await;
    assert_eq!(code, Some(expected_code), "{options}: {error}");
    assert!(error.contains(reason), "{options}: {error}");

    let after = report(world).await;
    assert_eq!(after.generation, before.generation, "{options}");
    assert_eq!(after.policy, before.policy, "{options}");
}

/// Reads the key from an export, because a quorum confirms that an export is current.
async fn report(world: &World) -> KeyPolicyReport {
    let json = world.quorate(3, &["watermarks", "export"]).await;
    let mut export: WatermarkExport = serde_json::from_str(&json).unwrap();
    assert!(export.confirmed);
    export.keys.remove(0).enrolled
}

async fn sign(world: &World, kind: Kind, chain: ChainId, level: u32) -> Outcome {
    let message = consensus(CURVE, kind, chain, level_round(level, 0), 0);
    world
        .sign_with_retry(&[2], &world.key(CURVE), &message)
        .await
}

#[track_caller]
fn assert_forbidden(outcome: &Outcome) {
    std::assert_matches!(outcome, Outcome::Refused(403, _));
}

fn random_key() -> PublicKey {
    SecretKey::generate(CURVE).unwrap().public_key().clone()
}
