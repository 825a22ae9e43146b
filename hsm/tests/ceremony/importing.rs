//! Recovering from interrupted imports.

use hsm::parent::Ceremony;
use hsm::{HsmErrorKind, NewKey};
use shim_faults::{FaultAction, FaultRule};
use tezos::{Curve, SecretKey};

use super::tokens::{Tokens, named, shimmed};

/// Where an import is killed: before the first object, between the two, and before the challenge.
const CRASHES: [(&str, u64); 3] = [("C_CreateObject", 0), ("C_CreateObject", 1), ("C_Sign", 0)];

async fn crash_import(tokens: &Tokens, crash: (&str, u64), secret: &SecretKey, label: &str) {
    let (config, faults) = shimmed(tokens, "one");
    let mut token: Ceremony = tokens.open_with(config).await;

    let (function, skip) = crash;
    let rule = FaultRule::new(function, FaultAction::Crash)
        .times(1)
        .skip(skip);
    faults.add("crash", &rule);
    // Prevent the rollback too, as if the whole command had been killed.
    faults.add("away", &FaultRule::new("C_Initialize", FaultAction::Crash));

    let error = token.import(secret, &named(label)).await.unwrap_err();
    assert_eq!(error.kind, HsmErrorKind::Process, "{error}");
    faults.remove("crash");
    faults.remove("away");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_second_import_finishes_one_that_was_killed() {
    let tokens = Tokens::new();
    tokens.initialize("one").await.unwrap();

    let mut names: Vec<NewKey> = Vec::new();
    for curve in [Curve::Ed25519, Curve::Secp256k1, Curve::P256] {
        for (number, crash) in CRASHES.into_iter().enumerate() {
            let secret = SecretKey::generate(curve).unwrap();
            let label = format!("{curve} {number}");
            crash_import(&tokens, crash, &secret, &label).await;

            let mut token = tokens.open("one").await;
            let created = token.import(&secret, &named(&label)).await.unwrap();
            assert_eq!(created.public_key, *secret.public_key(), "{crash:?}");
            names.push(created);
        }
    }

    let found = tokens.open("one").await.keys().await.unwrap();
    assert_eq!(found.len(), names.len(), "{found:?}");
    for created in names {
        let found = found
            .iter()
            .find(|found| found.name == created.name)
            .unwrap();
        assert_eq!(found.key, Ok(created.public_key.clone()));
    }
}

/// The leftovers of another import could be the only copy of that key.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_import_does_not_touch_another_unfinished_import() {
    let tokens = Tokens::new();
    tokens.initialize("one").await.unwrap();
    let [left, other] = [(); 2].map(|()| SecretKey::generate(Curve::P256).unwrap());
    crash_import(&tokens, CRASHES[1], &left, "key").await;

    let mut token = tokens.open("one").await;
    let rejected = token.import(&other, &named("key")).await.unwrap_err();
    assert!(
        rejected.message.contains("will not be overwritten"),
        "{rejected}"
    );

    let created = token.import(&left, &named("key")).await.unwrap();
    assert_eq!(created.public_key, *left.public_key());
}
