//! `quorate key prove-possession`, for the registration of a key under protocols 026 and 027.

use cli::dev::config::Plan;
use serde_json::Value;
use status::Code;
use tezos::{Curve, PublicKey};

use crate::support::registration::{DELEGATE, assert_proves_registration};
use crate::support::world::{CHAIN, CURVES, World, plan};

async fn run(world: &World, id: u64, command: &str) -> (bool, String) {
    world
        .run_command(id, &Vec::from_iter(command.split(' ')))
        .await
}

async fn assert_fails(world: &World, command: &str, reason: &str) {
    let (succeeded, output) = run(world, 1, command).await;
    assert!(!succeeded && output.contains(reason), "{command}: {output}");
}

#[tokio::test]
async fn every_node_prints_the_known_proof_for_every_curve() {
    let world = World::of(&[]).await;
    let cases: Value = serde_json::from_str(include_str!("../taquito/cases.json")).unwrap();
    let cases = cases["registrations"].as_array().unwrap();
    assert_eq!(cases.len(), CURVES.len());

    for case in cases {
        let [secret, public, baker, chain, proof] =
            ["secret_key", "public_key", "baker", "chain", "proof"]
                .map(|field| case[field].as_str().unwrap());
        let key: PublicKey = public.parse().unwrap();
        let hash = key.hash();

        let file = world.dir().join("secret");
        raft_store::disk::write_atomically(&file, &[secret.as_bytes()]).unwrap();
        for id in 1..=3 {
            let import = ["key", "import", "--file", file.to_str().unwrap()];
            world.quorate(id, &import).await;
        }
        let enroll = format!("key enroll {hash} --role consensus --chain {chain}=1 --yes");
        let (is_enrolled, output) = run(&world, 1, &enroll).await;
        assert!(is_enrolled, "{output}");

        for id in 1..=3 {
            let hash = hash.to_string();
            let prove = ["key", "prove-possession", &hash, "--baker", baker];
            assert_eq!(world.quorate(id, &prove).await.trim(), proof);
        }
    }
}

#[tokio::test]
async fn a_proof_that_would_be_useless_is_refused_or_explained() {
    let world = World::of(&[Curve::Ed25519, Curve::Bls12_381]).await;
    let [tz1, tz4] = [Curve::Ed25519, Curve::Bls12_381].map(|curve| world.key(curve).hash());
    let for_baker = format!("key prove-possession {tz1} --baker {DELEGATE}");

    let (succeeded, output) = run(&world, 1, &format!("key prove-possession {tz4}")).await;
    assert!(succeeded && output.contains("add `--baker"), "{output}");
    assert_fails(
        &world,
        &format!("key prove-possession {tz1}"),
        "add `--baker",
    )
    .await;

    let unknown = format!("key prove-possession {DELEGATE} --baker {DELEGATE}");
    assert_fails(&world, &unknown, "not enrolled").await;

    // The keys of this cluster can sign on any chain.
    assert_fails(&world, &for_baker, "`--chain`").await;

    let edit = format!("key edit {tz1} --chain mainnet=1 --yes");
    assert!(run(&world, 1, &edit).await.0);
    assert_fails(
        &world,
        &format!("{for_baker} --chain {CHAIN}"),
        "compare `--chain`",
    )
    .await;

    // The operator has seen that refusal, so the status has nothing to add.
    let status = world.cluster.status(1).await.unwrap();
    let mut problems = status.problems().into_iter();
    assert!(!problems.any(|problem| problem.code == Code::NotSigned));

    let (_, output) = run(&world, 1, &for_baker).await;
    assert!(
        output.contains(&format!("{DELEGATE} can register {tz1} on Mainnet")),
        "{output}"
    );

    let disable = format!("key disable {tz1} --yes");
    assert!(run(&world, 1, &disable).await.0);
    assert_fails(
        &world,
        &format!("{for_baker} --chain mainnet"),
        "is disabled",
    )
    .await;
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn keys_in_an_hsm_can_be_registered() {
    let curves = [Curve::Ed25519, Curve::Secp256k1, Curve::P256];
    let plan = Plan {
        tokens: vec![1, 2, 3],
        ..plan(&curves)
    };
    let world = World::create(plan, |_| {}).await;

    // An HSM's ECDSA signatures are random, and half of them need normalizing.
    for curve in curves {
        for id in [1, 2, 3].repeat(3) {
            assert_proves_registration(&world, id, &world.key(curve)).await;
        }
    }
}
