//! Tests health checks against mock devices, and the rules for clearing a key's failure.

use test_kit::device::{Device as MockDevice, DeviceFault, Model};
use tezos::{Curve, Digest, Kind, SecretKey};
use tokio::time::{advance, timeout};

use super::state::{Position, RESPONSE_TIME_MAX};
use super::*;
use crate::config::SignerAddress;
use crate::tasks::Tasks;

fn start_mock(
    model: Model,
    scheme: &str,
    curve: Curve,
) -> (Arc<MockDevice>, SignerAddress, PublicKey) {
    let secret = SecretKey::generate(curve).unwrap();
    let key = secret.public_key().clone();
    let device = MockDevice::start(model, &format!("{scheme}://127.0.0.1:0"), [secret].into());
    let address = device.address.parse().unwrap();
    (device, address, key)
}

#[tokio::test]
async fn health_check_detects_every_fault_without_a_consensus_message() {
    for (model, scheme, curve) in [
        (Model::OctezSigner, "tcp", Curve::Ed25519),
        (Model::Ledger, "tcp", Curve::Secp256k1),
        (Model::Russignol, "tcp", Curve::Bls12_381),
        (Model::Tezsign, "http", Curve::Bls12_381),
        (Model::Signatory, "http", Curve::P256),
        (Model::SignatoryDynamodb, "http", Curve::P256),
        (Model::Tacoinfra, "http", Curve::P256),
    ] {
        let (device, transport, key) = start_mock(model, scheme, curve);
        assert_eq!(transport.public_key(key.hash()).await.as_ref(), Ok(&key));
        assert_eq!(transport.check(&key).await, Ok(()), "{model:?}");

        use DeviceFault::{CutAnswer, EndlessAnswer, Locked, Off, Unplugged, WantsAuthentication};
        for fault in [
            Off,
            Unplugged,
            Locked,
            WantsAuthentication,
            CutAnswer,
            EndlessAnswer,
        ] {
            device.state().fault = Some(fault);
            let error = timeout(RESPONSE_TIME_MAX * 3, transport.check(&key))
                .await
                .unwrap()
                .unwrap_err()
                .to_string();
            assert!(
                fault != Unplugged || error.contains("no device"),
                "{model:?}: {error}"
            );
            assert!(
                error.chars().all(|c| (' '..='~').contains(&c) && c != '<'),
                "{error:?}"
            );
        }

        let state = device.state();
        assert!(
            state.complaints.is_empty() && state.requests.iter().all(|message| message[0] == 3),
            "{state:?}"
        );
    }
}

/// Sets the 403 message of a signer, and returns whether its key passes the next check.
async fn passes_check(
    keys: &DeviceKeystore,
    signer: &MockDevice,
    key: &PublicKey,
    forbidden: Option<&'static str>,
) -> bool {
    signer.state().forbidden = forbidden;
    keys.device
        .check(&keys.device.lock_queue().await, key.hash())
        .await;
    keys.is_healthy(&key.hash())
}

#[tokio::test]
async fn an_unfamiliar_403_passes_the_check_only_if_the_signer_has_always_answered_that_way() {
    const UNFAMILIAR: Option<&str> = Some("only consensus messages, please");
    let (signer, transport, key) = start_mock(Model::Signatory, "http", Curve::P256);
    signer.state().forbidden = UNFAMILIAR;
    let keys = DeviceKeystore::start(
        Box::new(transport),
        [key.hash()],
        RESPONSE_TIME_MAX,
        watch::Sender::default(),
        Tasks::new(|name| panic!("the {name} task crashed")),
    );

    for (forbidden, passes) in [
        (UNFAMILIAR, true),
        (
            Some("tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx is not listed in config"),
            false,
        ),
        (Some("(Azure/vault): Forbidden"), false),
        (UNFAMILIAR, true),
        (None, true),
        (UNFAMILIAR, false),
        (UNFAMILIAR, false),
    ] {
        assert_eq!(
            passes_check(&keys, &signer, &key, forbidden).await,
            passes,
            "{forbidden:?}"
        );
    }
}

#[test]
fn an_upstream_error_is_reduced_to_one_short_line_without_secrets() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap().reveal();
    let message = format!(
        "<html>\n<b>no</b>\x1b[2J run `reboot` {} {}",
        *secret,
        "x".repeat(9_000)
    );
    let error = client::ClientError::ErrorResponse {
        node: "http://127.0.0.1".parse().unwrap(),
        status: 410,
        message,
    };

    let text = UpstreamError::from(error).to_string();
    assert!(
        text.starts_with("410: no [2J run reboot ")
            && text.len() <= 205
            && !text.contains(&secret[20..40]),
        "{text}"
    );
}

fn position(kind: Kind, level: u32) -> Position {
    Position::new(
        tezos::ChainId::MAINNET,
        tezos::LevelRound {
            level: tezos::Level::new(level).unwrap(),
            round: tezos::Round::new(0).unwrap(),
        },
        kind,
    )
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_cleared_by_evidence_and_not_by_time() {
    let public = SecretKey::generate(Curve::Ed25519)
        .unwrap()
        .public_key()
        .clone();
    let attempt = FailedAttempt {
        entry: 1,
        message: Digest::of(&[1]),
        outcome: AttemptOutcome::Failed,
    };

    let mut key = KeyState::default();
    key.record_failure(attempt, String::new());
    advance(Duration::from_secs(59)).await;
    assert!(!key.is_due_for_trial());

    advance(Duration::from_hours(24)).await;
    key.record_check(Ok(public.clone()));
    assert!(key.failure().is_some() && key.is_due_for_trial());
    key.record_signature();
    assert!(key.failure().is_none());

    key.record_failure(attempt, String::new());
    key.record_check(Err(UpstreamError::NoResponse(String::new())));
    key.record_check(Ok(public));
    assert!(
        key.failure().is_none(),
        "the checks saw the outage and its end"
    );
}

#[test]
fn a_device_is_right_to_refuse_only_messages_before_its_highest_signature() {
    let mut key = KeyState::default();
    key.record_position(position(Kind::Attestation, 5));
    key.record_position(position(Kind::Block, 4));

    assert!(key.has_signed_after(position(Kind::Preattestation, 5)));
    assert!(!key.has_signed_after(position(Kind::Attestation, 5)));
    assert!(!key.has_signed_after(position(Kind::Block, 6)));
}
