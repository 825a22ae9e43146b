//! Runs the example on the front page of the `client` crate against a real cluster.

#![expect(dead_code, reason = "the test replaces the example's `main`")]

use client::ClientError;
use test_kit::wait_for;
use tezos::Curve;

use crate::support::requests::authorize;
use crate::support::world::{PATIENCE, World, attestation};

include!("../../client/examples/sign.rs");

#[tokio::test]
async fn the_example_signs_only_with_the_authorized_key() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let authorized_key = authorize(&world, &key, Curve::Ed25519).await;

    let nodes = [1, 2, 3].map(|id| world.node(id).signer_url());
    let address = key.hash().to_string();
    let message = attestation(&key, world.next_level_round(), 0);

    // On a busy machine, a request can time out.
    let sign_until_decided = async |secret: &SecretKey| {
        let attempt = || async {
            let result = sign(&nodes, secret.duplicate().unwrap(), &address, &message).await;
            match result.map_err(|error| *error.downcast().unwrap()) {
                Err(error @ ClientError::AllNodesFailed { .. }) => Err(error.to_string()),
                decided => Ok(decided),
            }
        };
        wait_for("a decision", PATIENCE, attempt).await.unwrap()
    };

    let stranger = SecretKey::generate(Curve::Ed25519).unwrap();
    let refusal = sign_until_decided(&stranger).await;
    std::assert_matches!(refusal, Err(ClientError::ErrorResponse { status: 403, .. }));

    let signature = sign_until_decided(&authorized_key).await.unwrap();
    key.verify(&message, &signature).unwrap();
}
