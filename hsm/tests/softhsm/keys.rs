//! A wrong key is rejected, and the others sign (R29, R41).

use std::path::Path;

use hsm::KeyName;
use hsm::parent::WantedKey;
use shim_faults::FaultAction;
use tezos::{Curve, SecretKey};

use crate::token::{PATIENCE, Token, key, retry, signed, until, wanted, works};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_different_key_under_a_known_name_is_rejected_r29() {
    let token = Token::new();
    let other = SecretKey::generate(Curve::P256).unwrap();
    let mut config = token.patient();
    config.keys[0].public_key_hash = Some(other.public_key().hash());
    let module = token.start_with(config);
    let status = works(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    let [rejected] = &status.rejected[..] else {
        panic!("{status:?}")
    };
    assert_eq!(rejected.name, wanted(1).name);
    assert!(
        rejected.reason.contains("bring back the right token"),
        "{}",
        rejected.reason
    );
    for curve in [Curve::Secp256k1, Curve::Ed25519] {
        signed(&module, key(&module, curve)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_public_key_of_another_private_key_is_rejected_r29() {
    let token = Token::new();
    token.generate(5, "EC:prime256v1");
    token.tool(&["--delete-object", "--type", "pubkey", "--id", "01"]);
    token.tool(&["--set-id", "01", "--type", "pubkey", "--id", "05"]);
    let module = token.start_with(token.patient());
    let status = works(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    let reason = &status.rejected[0].reason;
    assert_eq!(status.rejected[0].name, wanted(1).name);
    assert!(reason.contains("does not sign for"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_missing_or_ambiguous_key_is_rejected_r41() {
    let token = Token::new();
    token.generate(1, "EC:prime256v1");
    let mut config = token.patient();
    config.keys.push(wanted(9));
    let module = token.start_with(config);
    let status = works(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    let [two, none] = &status.rejected[..] else {
        panic!("{status:?}")
    };
    assert_eq!(two.name, wanted(1).name);
    assert!(two.reason.contains("2 private keys"), "{}", two.reason);
    assert_eq!(none.name, wanted(9).name);
    assert!(none.reason.contains("no private key"), "{}", none.reason);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn without_names_all_keys_that_can_sign_are_found_r41() {
    let token = Token::new();
    let make = |kind, id, label| {
        let arguments = [
            "--keypairgen",
            "--key-type",
            kind,
            "--id",
            id,
            "--label",
            label,
        ];
        token.tool(&[&arguments[..], &["--always-auth"]].concat());
    };
    make("EC:prime256v1", "06", "asks");
    token.tool(&[
        "--keypairgen",
        "--key-type",
        "EC:secp384r1",
        "--id",
        "07",
        "--label",
        "long",
    ]);
    // The first key may not sign its challenge.
    token.once(
        "C_SignInit",
        FaultAction::Return("CKR_KEY_FUNCTION_NOT_PERMITTED".into()),
    );
    let mut config = token.patient();
    config.keys.clear();
    let module = token.start_with(config);
    let status = works(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    let reason: Vec<_> = status
        .rejected
        .iter()
        .map(|it| it.reason.as_str())
        .collect();
    for words in [
        "CKA_ALWAYS_AUTHENTICATE",
        "CKA_EC_PARAMS",
        "CKR_KEY_FUNCTION_NOT_PERMITTED",
    ] {
        assert!(
            reason.iter().any(|reason| reason.contains(words)),
            "{words}: {reason:?}"
        );
    }
    assert_eq!(reason.len(), 3, "{reason:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn without_names_two_keys_with_one_name_are_rejected_r41() {
    let token = Token::new();
    token.generate(1, "EC:prime256v1");
    let mut config = token.patient();
    config.keys.clear();
    let module = token.start_with(config);
    let status = works(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    assert_eq!(status.rejected.len(), 1, "{status:?}");
    assert!(
        status.rejected[0].reason.contains("2 private keys"),
        "{status:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn the_key_of_an_exchanged_token_is_rejected_r29() {
    let token = Token::new();
    let module = token.ready_patient().await;
    let p256 = key(&module, Curve::P256);
    let secp256k1 = key(&module, Curve::Secp256k1);
    let kept = token.path().join("kept");
    copy(&token.path().join("tokens"), &kept);
    token.take_away();
    until(&module, "error", |now| now.error.is_some()).await;
    token.delete(1);
    token.generate(1, "EC:prime256v1");
    token.bring_back();
    let status = until(&module, "a rejected key", |now| {
        !now.rejected.is_empty() && now.error.is_none()
    })
    .await;
    assert_eq!(status.rejected[0].name, wanted(1).name);
    assert!(
        status.rejected[0].reason.contains(&p256.to_string()),
        "{status:?}"
    );
    assert!(signed(&module, p256).await.is_err());
    signed(&module, secp256k1).await.unwrap();
    // The right token returns.
    token.take_away();
    until(&module, "error", |now| now.error.is_some()).await;
    std::fs::remove_dir_all(token.path().join("away")).unwrap();
    rustix::fs::rename(&kept, token.path().join("away")).unwrap();
    token.bring_back();
    until(&module, "acceptance", |now| {
        now.rejected.is_empty() && now.error.is_none()
    })
    .await;
    signed(&module, p256).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_key_that_was_added_later_signs_after_a_refresh_r41() {
    let token = Token::new();
    let mut config = token.patient();
    config.keys.push(WantedKey {
        name: KeyName {
            id: None,
            label: Some("late".to_owned()),
        },
        public_key_hash: None,
    });
    let module = token.start_with(config);
    assert_eq!(works(&module).await.rejected.len(), 1);
    token.tool(&[
        "--keypairgen",
        "--key-type",
        "EC:edwards25519",
        "--id",
        "08",
        "--label",
        "late",
    ]);
    retry(&module);
    let status = until(&module, "the late key", |now| now.keys.len() == 4).await;
    assert!(status.rejected.is_empty(), "{status:?}");
}

fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .args([from, to])
        .status();
    assert!(copied.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_refresh_ends_when_the_status_has_its_result_r28() {
    let token = Token::new();
    let module = token.ready_patient().await;
    let refresh = async |what: &str| {
        let done = module.refresh();
        let done = tokio::task::spawn_blocking(move || done.recv_timeout(PATIENCE));
        done.await.unwrap().expect(what);
        module.status().borrow().clone()
    };
    assert_eq!(refresh("all is works").await.keys.len(), 3);
    token.delete(1);
    let without = refresh("a key is gone").await;
    assert_eq!((without.keys.len(), without.rejected.len()), (2, 1));
    token.take_away();
    assert!(refresh("the token is away").await.error.is_some());
    token.bring_back();
    let back = refresh("the token is back").await;
    assert_eq!((back.error, back.keys.len()), (None, 2));
}
