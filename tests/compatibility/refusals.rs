//! A refusal stays a refusal when it passes through a follower that doesn't know its reason.

use tezos::{Curve, SecretKey};

use crate::support::builds::release_build;
use crate::support::requests::{TEZ, edit_policy, request, request_proof, staking};
use crate::support::restart::restart;
use crate::support::world::World;

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn an_older_follower_relays_the_refusal_of_a_fee_or_a_proof_r52() {
    let settings = "signer.allow_to_prove_possession = true";
    let mut world = World::with(&[Curve::Bls12_381], settings).await;
    let key = world.key(Curve::Bls12_381);
    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    edit_policy(&world, &key, "--operation stake").await;

    let follower = world.followers().await[0];
    let older = release_build("0.9.0");
    restart(&mut world, follower, &older).await;
    // On a busy machine, the restart can coincide with an election.
    if world.leader().await == follower {
        restart(&mut world, follower, &older).await;
    }
    let port = world.port(follower);

    let response = request(port, &key, &staking(&key, &[2 * TEZ]), None).await;
    assert_eq!(response.status, 400);
    assert!(response.message().contains("2 tez"), "{response:?}");
    assert_eq!(
        request_proof(port, &key, other.public_key()).await.status,
        403
    );
}
