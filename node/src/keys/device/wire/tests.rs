//! How health checks interpret a signer's answers.

use std::sync::Arc;

use test_kit::device::{Device, Model, Trouble};
use tezos::{Curve, PublicKey, SecretKey};

use super::{Wire as _, WireError};
use crate::config::SignerAddress;

fn start_signer(model: Model, scheme: &str, curve: Curve) -> (Arc<Device>, SignerAddress, PublicKey) {
    let secret = SecretKey::generate(curve).unwrap();
    let key = secret.public_key().clone();
    let device = Device::start(model, &format!("{scheme}://127.0.0.1:0"), [secret].into());
    let address = device.address.parse().unwrap();
    (device, address, key)
}

#[tokio::test]
async fn a_key_removed_from_octez_signer_does_not_make_the_signer_unreachable() {
    for curve in [Curve::Ed25519, Curve::Bls12_381] {
        let (_device, signer, key) = start_signer(Model::OctezSigner, "tcp", curve);
        let removed = SecretKey::generate(curve).unwrap().public_key().clone();

        for result in [signer.check(&removed).await, signer.public_key(removed.hash()).await.map(drop)] {
            assert!(matches!(result, Err(WireError::Refused { .. })), "{curve:?}: {result:?}");
        }
        assert_eq!(signer.check(&key).await, Ok(()));
    }
}

#[tokio::test]
async fn a_signer_that_closes_every_connection_is_unreachable() {
    let (device, signer, key) = start_signer(Model::OctezSigner, "tcp", Curve::Ed25519);
    for trouble in [Trouble::Off, Trouble::CutAnswer] {
        device.state().trouble = Some(trouble);
        for result in [signer.check(&key).await, signer.public_key(key.hash()).await.map(drop)] {
            assert!(matches!(result, Err(WireError::Silent(_))), "{trouble:?}: {result:?}");
        }
    }
}
