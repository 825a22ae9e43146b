//! A refusal keeps its status when the leader and the follower run different releases.

use std::path::Path;

use tezos::{Curve, SecretKey};

use crate::support::builds::previous_release;
use crate::support::registration::{assert_proves_registration, request_registration_proof};
use crate::support::requests::{TEZ, edit_policy, request, request_proof, staking};
use crate::support::restart::restart;
use crate::support::world::{World, attestation, quorate};

#[tokio::test]
#[ignore = "needs the previous release"]
async fn the_refusal_of_a_fee_or_a_proof_is_relayed_between_releases_r52() {
    let settings = "signer.allow_to_prove_possession = true";
    let mut world = World::with(&[Curve::Bls12_381], settings).await;
    let key = world.key(Curve::Bls12_381);
    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    edit_policy(&world, &key, "--operation stake").await;

    let (previous, current) = (previous_release(), Path::new(quorate()));
    for (leading, following) in [(current, previous.as_path()), (&previous, current)] {
        // Node 1 is the only one with its version, so it must not be the leader.
        for (id, program) in [(2, leading), (3, leading), (1, following)] {
            restart(&mut world, id, program).await;
        }
        while world.leader().await == 1 {
            restart(&mut world, 1, following).await;
        }

        let port = world.port(1);
        let response = request(port, &key, &staking(&key, &[2 * TEZ]), None).await;
        assert_eq!(response.status, 403);
        assert!(response.message().contains("2 tez"), "{response:?}");
        let response = request_proof(port, &key, other.public_key(), None).await;
        assert_eq!(response.status, 403);
    }
}

/// Version 0.13.0 can't decode the request for this proof, but it can apply its log entry.
#[tokio::test]
#[ignore = "needs the previous release"]
async fn a_registration_proof_needs_only_an_upgraded_leader_r34() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let (previous, current) = (previous_release(), Path::new(quorate()));

    restart(&mut world, 1, &previous).await;
    while world.leader().await == 1 {
        restart(&mut world, 1, &previous).await;
    }
    assert_proves_registration(&world, 2, &key).await;

    restart(&mut world, 3, &previous).await;
    while world.leader().await == 2 {
        restart(&mut world, 2, current).await;
    }
    let (succeeded, output) = request_registration_proof(&world, 2, &key).await;
    assert!(!succeeded, "{output}");

    let message = attestation(&key, world.next_level_round(), 0);
    world
        .sign_with_retry(&[2], &key, &message)
        .await
        .signature();
}
