//! R52: a permission can't cost more than the manual says.

use tezos::{Curve, SecretKey};

use crate::keys::migrate::import_new_key;
use crate::support::manual::{block_after, confirmed};
use crate::support::requests::{TEZ, edit_policy, request, request_proof, staking};
use crate::support::world::{CHAIN, World, attestation, level_round};

const SERVE_PROOFS: &str = "signer.allow_to_prove_possession = true";

#[tokio::test]
async fn fees_above_one_tez_need_permission_to_transfer_r52() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let follower = world.port(world.followers().await[0]);
    let stake = async |fees: &[u64]| request(follower, &key, &staking(&key, fees), None).await;

    edit_policy(&world, &key, "--operation stake").await;
    stake(&[TEZ]).await.signature();
    for (fees, total) in [
        (&[1_000_000 * TEZ][..], " 1000000 tez"),
        (&[TEZ, 1], " 1.000001 tez"),
    ] {
        let response = stake(fees).await;
        assert_eq!(response.status, 403, "{fees:?}");
        assert!(response.message().contains(total), "{response:?}");
    }

    edit_policy(&world, &key, "--add-operation transaction").await;
    stake(&[1_000_000 * TEZ]).await.signature();
}

#[tokio::test]
async fn a_permission_to_spend_is_pointed_out_until_it_is_removed() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let check = async || world.run_command(1, &["check", "--json"]).await.1;

    let output = edit_policy(&world, &key, "--operation proposals").await;
    assert!(!output.contains("authentication is off"), "{output}");

    for operation in ["stake", "transaction", "update_consensus_key"] {
        let output = edit_policy(&world, &key, &format!("--add-operation {operation}")).await;
        assert!(output.contains("authentication is off"), "{output}");

        let removal = format!("--remove-operation {operation}");
        assert!(check().await.contains(&removal), "{operation}");
        edit_policy(&world, &key, &removal).await;
    }
    assert!(!check().await.contains("--remove-operation"));
}

#[tokio::test]
async fn a_baking_key_proves_possession_only_of_itself_r52() {
    let world = World::with(&[Curve::Bls12_381], SERVE_PROOFS).await;
    let key = world.key(Curve::Bls12_381);
    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    let follower = world.port(world.followers().await[0]);
    let prove = async |proved| request_proof(follower, &key, proved, None).await.status;

    assert_eq!(prove(&key).await, 200);
    assert_eq!(prove(other.public_key()).await, 403);

    // Once a key has baked, no policy makes such a proof safe.
    let vote = attestation(&key, level_round(5, 0), 0);
    request(follower, &key, &vote, None).await.signature();
    let options = "--role baker --remove-kind block,preattestation,attestation";
    edit_policy(&world, &key, options).await;
    assert_eq!(prove(other.public_key()).await, 403);
}

#[tokio::test]
async fn the_documented_multisig_key_proves_possession_of_another_key() {
    let world = World::with(&[Curve::Ed25519], SERVE_PROOFS).await;
    let key = import_new_key(&world, Curve::Bls12_381).await;
    let account = SecretKey::generate(Curve::Bls12_381).unwrap();

    let page = include_str!("../../docs/operate/signing-policies.md");
    let client = SecretKey::generate(Curve::Ed25519).unwrap();
    let commands = confirmed(block_after(page, "## BLS multisig accounts"))
        .replace("edpk...", &client.public_key().to_string())
        .replace("KEY", &key.hash().to_string())
        .replace("mainnet", &CHAIN.to_string());
    for command in commands.trim().lines() {
        let args: Vec<_> = command.split_whitespace().skip(1).collect();
        world.quorate(1, &args).await;
    }
    world
        .wait_until_can_sign(1, std::slice::from_ref(&key))
        .await;

    for (client, status) in [(None, 401), (Some(&client), 200)] {
        let response = request_proof(world.port(2), &key, account.public_key(), client).await;
        assert_eq!(response.status, status, "{response:?}");
    }

    let output = edit_policy(&world, &key, "--add-kind attestation").await;
    assert!(output.contains("must never bake"), "{output}");
}
