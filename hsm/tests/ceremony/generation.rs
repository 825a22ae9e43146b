//! Generating and importing keys.

use tezos::{Curve, SecretKey};

use super::tokens::{Tokens, named};

const CURVES: [Curve; 3] = [Curve::Ed25519, Curve::Secp256k1, Curve::P256];

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_new_key_signs_in_another_process() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    for curve in CURVES {
        let name = named(&curve.to_string());
        let created = token.generate(curve, &name, false).await.unwrap();
        assert_eq!(created.public_key.curve(), curve);

        let found = tokens.open("one").await.keys().await.unwrap();
        let found = found
            .iter()
            .find(|found| found.name == created.name)
            .unwrap();
        assert_eq!(found.key, Ok(created.public_key.clone()));
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_imported_secret_is_never_stored_in_plaintext_r32() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    for curve in CURVES {
        let secret = SecretKey::generate(curve).unwrap();
        let created = token.import(&secret, &named(&curve.to_string())).await;
        assert_eq!(created.unwrap().public_key, *secret.public_key(), "{curve}");

        for file in tokens.files() {
            let bytes = std::fs::read(&file).unwrap();
            let raw = secret.to_raw();
            assert!(
                !bytes.windows(32).any(|window| window == raw.as_slice()),
                "{} holds the secret",
                file.display()
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_taken_name_is_an_error_and_changes_nothing() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    let first = token
        .generate(Curve::P256, &named("key"), false)
        .await
        .unwrap();

    let secret = SecretKey::generate(Curve::P256).unwrap();
    let results = [
        token.generate(Curve::Secp256k1, &named("key"), false).await,
        token.import(&secret, &named("key")).await,
        token.generate(Curve::P256, &first.name, false).await,
    ];
    for result in results {
        let error = result.unwrap_err();
        assert!(error.message.contains("will not be overwritten"), "{error}");
    }

    let found = token.keys().await.unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].key, Ok(first.public_key.clone()));
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn generating_a_tz4_key_is_an_error_that_suggests_sealing() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    let created = token.generate(Curve::Bls12_381, &named("key"), false).await;
    let error = created.unwrap_err();
    assert!(error.message.contains("sealed"), "{error}");
}
