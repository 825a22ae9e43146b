//! Checks the proofs with which a baker registers a key from protocol 027 on.

use tezos::possession::RegistrationProof;
use tezos::{ChainId, Curve, PublicKey, Signature};

use super::world::{CHAIN, World};

/// A baker whose keys are in no test cluster.
pub(crate) const DELEGATE: &str = "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN";

/// Returns whether `proof` lets `baker` register `key` on `chain`.
pub(crate) fn is_registration_proof(
    proof: &str,
    key: &PublicKey,
    chain: ChainId,
    baker: &str,
) -> bool {
    let message = RegistrationProof::new(key, chain, baker.parse().unwrap());
    let proof: Signature = proof.parse().unwrap();
    match key.curve() {
        Curve::Bls12_381 => key.verify_possession(message.bytes(), &proof).is_ok(),
        _ => key.verify(message.bytes(), &proof).is_ok(),
    }
}

/// Asks a node for the proof that registers `key` for [`DELEGATE`]. Returns whether it succeeded,
/// and its output.
pub(crate) async fn request_registration_proof(
    world: &World,
    id: u64,
    key: &PublicKey,
) -> (bool, String) {
    let command = format!(
        "key prove-possession {} --baker {DELEGATE} --chain {CHAIN}",
        key.hash()
    );
    world
        .run_command(id, &Vec::from_iter(command.split(' ')))
        .await
}

/// Asserts that a node prints a valid proof for registering `key`.
pub(crate) async fn assert_proves_registration(world: &World, id: u64, key: &PublicKey) {
    let (succeeded, output) = request_registration_proof(world, id, key).await;
    assert!(succeeded, "{output}");

    let proof = output.lines().next().unwrap();
    assert!(
        is_registration_proof(proof, key, CHAIN, DELEGATE),
        "{output}"
    );
}
