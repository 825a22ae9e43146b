//! How health checks interpret a signer's answers.

use std::sync::Arc;

use test_kit::device::{Device, DeviceFault, Model};
use tezos::{Curve, PublicKey, SecretKey};

use super::{UpstreamError, UpstreamTransport as _};
use crate::config::SignerAddress;

fn start_signer(
    model: Model,
    scheme: &str,
    curve: Curve,
) -> (Arc<Device>, SignerAddress, PublicKey) {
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

        for result in [
            signer.check(&removed).await,
            signer.public_key(removed.hash()).await.map(drop),
        ] {
            std::assert_matches!(
                result,
                Err(UpstreamError::Refused { .. }),
                "{curve:?}: {result:?}"
            );
        }
        assert_eq!(signer.check(&key).await, Ok(()));
    }
}

#[tokio::test]
async fn a_signer_that_closes_every_connection_is_unreachable() {
    let (device, signer, key) = start_signer(Model::OctezSigner, "tcp", Curve::Ed25519);
    for fault in [DeviceFault::Off, DeviceFault::CutAnswer] {
        device.state().fault = Some(fault);
        for result in [
            signer.check(&key).await,
            signer.public_key(key.hash()).await.map(drop),
        ] {
            std::assert_matches!(
                result,
                Err(UpstreamError::NoResponse(_)),
                "{fault:?}: {result:?}"
            );
        }
    }
}

async fn assert_403_fails_the_first_check(message: &'static str) {
    let (device, signer, key) = start_signer(Model::Signatory, "http", Curve::P256);
    device.state().forbidden = Some(message);

    let result = signer.check(&key).await;
    std::assert_matches!(
        result,
        Err(UpstreamError::Refused {
            status: Some(403),
            ..
        }),
        "{message}: {result:?}"
    );
}

#[tokio::test]
async fn a_key_missing_from_signatorys_configuration_fails_the_check() {
    assert_403_fails_the_first_check(
        "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx is not listed in config",
    )
    .await;
}

#[tokio::test]
async fn a_vault_permission_error_fails_the_check_even_if_it_resembles_a_policy_refusal() {
    assert_403_fails_the_first_check(
        "(Azure/vault): Forbidden: the access policy has no sign permission",
    )
    .await;
    assert_403_fails_the_first_check(
        "(Azure/vault): Forbidden: operation sign is not allowed on a disabled key",
    )
    .await;
}

#[tokio::test]
async fn a_signer_that_starts_to_answer_403_fails_the_check_until_it_recovers() {
    let (device, signer, key) = start_signer(Model::Signatory, "http", Curve::P256);
    assert_eq!(signer.check(&key).await, Ok(()));

    device.state().forbidden = Some("this key may not be used");
    assert_eq!(
        signer.check(&key).await.unwrap_err().to_string(),
        "403: this key may not be used"
    );

    device.state().forbidden = None;
    assert_eq!(signer.check(&key).await, Ok(()));
}

#[tokio::test]
async fn a_policy_that_starts_to_forbid_operations_still_passes_the_check() {
    let (device, signer, key) = start_signer(Model::Signatory, "http", Curve::P256);
    assert_eq!(signer.check(&key).await, Ok(()));

    for message in [
        "request kind `generic' is not allowed",
        "operation `failing_noop' is not allowed",
        "policy hook: 403 Forbidden",
    ] {
        device.state().forbidden = Some(message);
        assert_eq!(signer.check(&key).await, Ok(()), "{message}");
    }
}
