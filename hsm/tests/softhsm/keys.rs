//! A wrong key is rejected, and the others sign (R29, R41).

use std::path::Path;

use hsm::KeyName;
use hsm::parent::WantedKey;
use shim_faults::FaultAction;
use tezos::{Curve, SecretKey};

use crate::token::{
    Token, WAIT_TIMEOUT, key, reload, sign_and_verify, wait_for_status, wait_until_ready, wanted,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_different_key_under_a_known_name_is_rejected_r29() {
    let token = Token::new();
    let other = SecretKey::generate(Curve::P256).unwrap();
    let mut config = token.relaxed_config();
    config.keys[0].public_key_hash = Some(other.public_key().hash());

    let module = token.start_with(config);
    let status = wait_until_ready(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    let [rejected] = &status.rejected[..] else {
        panic!("{status:?}")
    };
    assert_eq!(rejected.name, wanted(1).name);
    assert!(
        rejected.reason.contains("reconnect the original token"),
        "{}",
        rejected.reason
    );

    for curve in [Curve::Secp256k1, Curve::Ed25519] {
        sign_and_verify(&module, key(&module, curve)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_public_key_of_another_private_key_is_rejected_r29() {
    let token = Token::new();
    token.generate(5, "EC:prime256v1");
    token.tool(&["--delete-object", "--type", "pubkey", "--id", "01"]);
    token.tool(&["--set-id", "01", "--type", "pubkey", "--id", "05"]);

    let module = token.start_with(token.relaxed_config());
    let status = wait_until_ready(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");
    let reason = &status.rejected[0].reason;
    assert_eq!(status.rejected[0].name, wanted(1).name);
    assert!(reason.contains("does not match the public key"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_missing_or_ambiguous_key_is_rejected_r41() {
    let token = Token::new();
    token.generate(1, "EC:prime256v1");
    let mut config = token.relaxed_config();
    config.keys.push(wanted(9));

    let module = token.start_with(config);
    let status = wait_until_ready(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");

    let [ambiguous, missing] = &status.rejected[..] else {
        panic!("{status:?}")
    };
    assert_eq!(ambiguous.name, wanted(1).name);
    assert!(ambiguous.reason.contains("2 private keys"), "{ambiguous:?}");
    assert_eq!(missing.name, wanted(9).name);
    assert!(missing.reason.contains("no private key"), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn without_names_all_keys_that_can_sign_are_found_r41() {
    let token = Token::new();
    token.tool(&[
        "--keypairgen",
        "--key-type",
        "EC:prime256v1",
        "--id",
        "06",
        "--label",
        "asks",
        "--always-auth",
    ]);
    token.tool(&[
        "--keypairgen",
        "--key-type",
        "EC:secp384r1",
        "--id",
        "07",
        "--label",
        "long",
    ]);

    // The token refuses the first key's challenge.
    token.fail_once(
        "C_SignInit",
        FaultAction::Return("CKR_KEY_FUNCTION_NOT_PERMITTED".into()),
    );

    let mut config = token.relaxed_config();
    config.keys.clear();
    let module = token.start_with(config);
    let status = wait_until_ready(&module).await;
    assert_eq!(status.keys.len(), 2, "{status:?}");

    let reasons: Vec<_> = status
        .rejected
        .iter()
        .map(|key| key.reason.as_str())
        .collect();
    for expected in [
        "CKA_ALWAYS_AUTHENTICATE",
        "CKA_EC_PARAMS",
        "CKR_KEY_FUNCTION_NOT_PERMITTED",
    ] {
        assert!(
            reasons.iter().any(|reason| reason.contains(expected)),
            "{expected}: {reasons:?}"
        );
    }
    assert_eq!(reasons.len(), 3, "{reasons:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn without_names_two_keys_with_one_name_are_rejected_r41() {
    let token = Token::new();
    token.generate(1, "EC:prime256v1");
    let mut config = token.relaxed_config();
    config.keys.clear();

    let module = token.start_with(config);
    let status = wait_until_ready(&module).await;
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
    let module = token.ready_relaxed().await;
    let p256 = key(&module, Curve::P256);
    let secp256k1 = key(&module, Curve::Secp256k1);
    let kept = token.path().join("kept");
    copy(&token.path().join("tokens"), &kept);

    token.unplug();
    wait_for_status(&module, "error", |status| status.error.is_some()).await;
    token.delete(1);
    token.generate(1, "EC:prime256v1");
    token.plug_in();

    let status = wait_for_status(&module, "a rejected key", |status| {
        !status.rejected.is_empty() && status.error.is_none()
    })
    .await;
    assert_eq!(status.rejected[0].name, wanted(1).name);
    assert!(
        status.rejected[0].reason.contains(&p256.to_string()),
        "{status:?}"
    );
    assert!(sign_and_verify(&module, p256).await.is_err());
    sign_and_verify(&module, secp256k1).await.unwrap();

    // The right token returns.
    token.unplug();
    wait_for_status(&module, "error", |status| status.error.is_some()).await;
    std::fs::remove_dir_all(token.path().join("away")).unwrap();
    rustix::fs::rename(&kept, token.path().join("away")).unwrap();
    token.plug_in();
    wait_for_status(&module, "acceptance", |status| {
        status.rejected.is_empty() && status.error.is_none()
    })
    .await;
    sign_and_verify(&module, p256).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn a_key_that_was_added_later_signs_after_a_refresh_r41() {
    let token = Token::new();
    let mut config = token.relaxed_config();
    config.keys.push(WantedKey {
        name: KeyName {
            id: None,
            label: Some("late".to_owned()),
        },
        public_key_hash: None,
    });
    let module = token.start_with(config);
    assert_eq!(wait_until_ready(&module).await.rejected.len(), 1);

    token.tool(&[
        "--keypairgen",
        "--key-type",
        "EC:edwards25519",
        "--id",
        "08",
        "--label",
        "late",
    ]);

    reload(&module);
    let status = wait_for_status(&module, "the late key", |status| status.keys.len() == 4).await;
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
async fn a_refresh_completes_only_after_the_status_is_updated_r28() {
    let token = Token::new();
    let module = token.ready_relaxed().await;
    let refresh = async |situation: &str| {
        let done = module.refresh();
        let done = tokio::task::spawn_blocking(move || done.recv_timeout(WAIT_TIMEOUT));
        done.await.unwrap().expect(situation);
        module.status().borrow().clone()
    };

    assert_eq!(refresh("everything works").await.keys.len(), 3);

    token.delete(1);
    let without = refresh("a key is gone").await;
    assert_eq!((without.keys.len(), without.rejected.len()), (2, 1));

    token.unplug();
    assert!(refresh("the token is away").await.error.is_some());

    token.plug_in();
    let back = refresh("the token is back").await;
    assert_eq!((back.error, back.keys.len()), (None, 2));
}
