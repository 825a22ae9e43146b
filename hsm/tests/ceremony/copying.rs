//! Copying a key from one token into another.

use hsm::{CopyRequest, HsmError, NewKey, WrappedKey};
use tezos::Curve;

use super::tokens::{Tokens, named};

/// Generates a key in the token `from`, and wraps it for the token `to`.
async fn send(tokens: &Tokens, curve: Curve) -> Result<(NewKey, WrappedKey), HsmError> {
    let mut source = tokens.create("from").await;
    let created = source.generate(curve, &named("key"), true).await.unwrap();
    let request = tokens
        .create("to")
        .await
        .create_copy_request()
        .await
        .unwrap();
    let wrapped = source.wrap_key(request, &created.name).await?;
    Ok((created, wrapped))
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_copied_and_locked_key_cannot_leave_either_token() {
    // SoftHSM 2.6.1 cannot wrap keys on Ed25519.
    for curve in [Curve::Secp256k1, Curve::P256] {
        let tokens = Tokens::new();
        let (created, wrapped) = send(&tokens, curve).await.unwrap();

        let mut target = tokens.open("to").await;
        let copied = target.unwrap_key(wrapped, &created.name).await.unwrap();
        assert_eq!(copied, created);

        let mut source = tokens.open("from").await;
        assert_eq!(
            source.make_unextractable(&created.name).await.unwrap(),
            created
        );

        // This request would succeed if either key were still extractable.
        let request = tokens
            .create("attacker")
            .await
            .create_copy_request()
            .await
            .unwrap();
        for mut token in [source, target] {
            let stolen = token
                .wrap_key(request.clone(), &created.name)
                .await
                .unwrap_err();
            assert!(stolen.message.contains("--copyable"), "{stolen}");
        }
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn copying_an_ed25519_key_from_softhsm_is_an_error() {
    let tokens = Tokens::new();
    let error = send(&tokens, Curve::Ed25519).await.unwrap_err();
    assert!(error.message.contains("CKR_KEY_NOT_WRAPPABLE"), "{error}");
    assert!(error.message.contains("keys on its curve"), "{error}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_key_without_copyable_cannot_be_copied() {
    let tokens = Tokens::new();
    let mut source = tokens.create("from").await;
    let created = source.generate(Curve::P256, &named("key"), false).await;
    let request = tokens
        .create("to")
        .await
        .create_copy_request()
        .await
        .unwrap();
    let sent = source.wrap_key(request, &created.unwrap().name).await;
    assert!(sent.unwrap_err().message.contains("--copyable"));
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_key_wrapped_for_another_request_cannot_be_unwrapped() {
    let tokens = Tokens::new();
    let (created, wrapped) = send(&tokens, Curve::P256).await.unwrap();
    let mut other = tokens.create("other").await;
    let own = other.create_copy_request().await.unwrap();

    let rejected = other
        .unwrap_key(wrapped.clone(), &created.name)
        .await
        .unwrap_err();
    assert!(rejected.message.contains("copy request"), "{rejected}");

    let forged = WrappedKey {
        request: own.fingerprint(),
        ..wrapped
    };
    let rejected = other.unwrap_key(forged, &created.name).await.unwrap_err();
    assert!(
        rejected.message.contains("modified in transit"),
        "{rejected}"
    );
    assert_eq!(other.keys().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_changed_wrapped_key_is_an_error_and_leaves_nothing() {
    let tokens = Tokens::new();
    let (created, wrapped) = send(&tokens, Curve::P256).await.unwrap();
    let mut target = tokens.open("to").await;

    let mut wrapping_key = wrapped.clone();
    alter(&mut wrapping_key.wrapping_key);
    let mut private_key = wrapped.clone();
    alter(&mut private_key.private_key);
    let mut another = wrapped.clone();
    let secret = tezos::SecretKey::generate(Curve::P256).unwrap();
    another.public_key = secret.public_key().clone();

    for altered in [wrapping_key, private_key, another] {
        let rejected = target.unwrap_key(altered.clone(), &created.name).await;
        assert!(rejected.is_err(), "{altered:?}");
        assert_eq!(target.keys().await.unwrap(), [], "{altered:?}");
    }

    assert_eq!(
        target.unwrap_key(wrapped, &created.name).await.unwrap(),
        created
    );
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_copy_request_can_be_used_once() {
    let tokens = Tokens::new();
    let (created, wrapped) = send(&tokens, Curve::P256).await.unwrap();
    let mut target = tokens.open("to").await;
    target
        .unwrap_key(wrapped.clone(), &created.name)
        .await
        .unwrap();

    let again = target
        .unwrap_key(wrapped, &named("twice"))
        .await
        .unwrap_err();
    assert!(again.message.contains("no copy request"), "{again}");
}

#[test]
fn a_fingerprint_covers_the_whole_public_key() {
    let request = |modulus: &str, exponent: &str| CopyRequest {
        format: 1,
        id: "01".to_owned(),
        modulus: modulus.to_owned(),
        exponent: exponent.to_owned(),
    };

    let own = request("c0ffee", "010001").fingerprint();
    assert_eq!(own.len(), 8 * 8 + 7);
    assert_ne!(own, request("c0ffef", "010001").fingerprint());
    assert_ne!(own, request("c0ffee", "03").fingerprint());
}

/// Changes the last digit.
fn alter(hex: &mut String) {
    let last = hex.pop().unwrap();
    hex.push(if last == '0' { '1' } else { '0' });
}
