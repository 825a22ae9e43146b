//! Tokens that fail while they create a key.

use hsm::parent::Ceremony;
use hsm::{HsmErrorKind, KeyName, SealingMechanism};
use shim_faults::FaultAction::{self, NoObjects, Return, ReturnAfter};
use shim_faults::{FaultRule, FaultRules};
use tezos::{Curve, SecretKey};

use super::tokens::{Tokens, named, shimmed};

const UNCLEAR: &str = "CKR_GENERAL_ERROR";
const OUTAGE: &str = "CKR_DEVICE_ERROR";

async fn open(tokens: &Tokens) -> (Ceremony, FaultRules) {
    tokens.initialize("one").await.unwrap();
    let (config, faults) = shimmed(tokens, "one");
    (tokens.open_with(config).await, faults)
}

fn fail_always(faults: &FaultRules, function: &str, action: FaultAction) {
    faults.add(function, &FaultRule::new(function, action));
}

/// Lets the token do its work and then report an error, as if only the last write had failed.
fn fail_once_after(faults: &FaultRules, function: &str, skip: u64) {
    faults.remove("once");
    let rule = FaultRule::new(function, ReturnAfter(UNCLEAR.into()));
    faults.add("once", &rule.skip(skip).times(1));
}

/// Counts the key objects. SoftHSM stores one file per object, plus one for the token itself.
fn object_count(tokens: &Tokens) -> usize {
    let mut files = tokens.files();
    files.retain(|file| {
        file.extension().is_some_and(|end| end == "object") && !file.ends_with("token.object")
    });
    files.len()
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn one_failure_leaves_exactly_one_new_key() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    let check = |count| assert_eq!((faults.used("once"), object_count(&tokens)), (1, count));

    fail_once_after(&faults, "C_GenerateKeyPair", 0);
    let created = token
        .generate(Curve::P256, &named("made"), true)
        .await
        .unwrap();
    check(2);

    fail_once_after(&faults, "C_CreateObject", 1);
    let secret = SecretKey::generate(Curve::P256).unwrap();
    token.import(&secret, &named("imported")).await.unwrap();
    check(4);

    fail_once_after(&faults, "C_GenerateKeyPair", 0);
    let request = token.create_copy_request().await.unwrap();
    check(6);

    let wrapped = token.wrap_key(request, &created.name).await.unwrap();
    fail_once_after(&faults, "C_UnwrapKey", 1);
    let name = KeyName {
        id: Some(vec![1]),
        ..named("copy")
    };
    token.unwrap_key(wrapped, &name).await.unwrap();
    check(6);
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_refused_copy_request_leaves_no_key_pair() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    let refusal = Return("CKR_TEMPLATE_INCONSISTENT".into());
    fail_always(&faults, "C_GetAttributeValue", refusal);

    let error = token.create_copy_request().await.unwrap_err();
    assert!(error.is_refusal(), "{error}");
    assert_eq!(object_count(&tokens), 0);
}

/// Rolling the key back would be wrong, because it can't be unwrapped again without the request.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_received_key_stays_if_deleting_its_request_crashes() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    let created = token
        .generate(Curve::P256, &named("made"), true)
        .await
        .unwrap();
    let request = token.create_copy_request().await.unwrap();
    let wrapped = token.wrap_key(request, &created.name).await.unwrap();

    faults.add(
        "crash",
        &FaultRule::new("C_DestroyObject", FaultAction::Crash).times(1),
    );
    let name = KeyName {
        id: None,
        ..named("copy")
    };

    let error = token.unwrap_key(wrapped, &name).await.unwrap_err();
    assert_eq!(
        tokens.open("one").await.keys().await.unwrap().len(),
        2,
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn one_failure_does_not_lead_to_a_weaker_sealing_key() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    for (before, function) in ["C_GenerateKey", "C_Encrypt", "C_Decrypt"]
        .into_iter()
        .enumerate()
    {
        fail_once_after(&faults, function, 0);
        assert_eq!(token.make_sealing_key(function).await.unwrap(), "AES-256");
        assert_eq!(
            (faults.used("once"), object_count(&tokens) - before),
            (1, 1)
        );
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_outage_is_not_reported_as_an_unsupported_feature() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    let created = token
        .generate(Curve::P256, &named("made"), true)
        .await
        .unwrap();
    let request = token.create_copy_request().await.unwrap();
    let wrapped = token
        .wrap_key(request.clone(), &created.name)
        .await
        .unwrap();

    faults.add(
        "C_WrapKey",
        &FaultRule::new("C_WrapKey", Return(OUTAGE.into())).skip(1),
    );
    let sent = token.wrap_key(request, &created.name).await.unwrap_err();

    fail_always(&faults, "C_UnwrapKey", Return(OUTAGE.into()));
    let received = token.unwrap_key(wrapped, &named("copy")).await.unwrap_err();

    fail_always(&faults, "C_GenerateKey", ReturnAfter(OUTAGE.into()));
    let sealing = token.make_sealing_key("seal").await.unwrap_err();
    assert!(sealing.message.ends_with("try again"), "{sealing}");

    for error in [sent, received, sealing] {
        assert_eq!(error.kind, HsmErrorKind::Device, "{error}");
        assert!(
            !error.message.contains("cannot") && !error.message.contains("--copyable"),
            "{error}"
        );
    }
    assert_eq!(
        (faults.used("C_GenerateKey"), object_count(&tokens)),
        (3, 4)
    );
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn falling_back_to_a_weaker_sealing_key_reports_the_reason() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    fail_always(&faults, "C_GenerateKey", Return(UNCLEAR.into()));
    let refusal = FaultRule::new(
        "C_GenerateKeyPair",
        Return("CKR_TEMPLATE_INCONSISTENT".into()),
    );
    faults.add("size", &refusal.times(1));

    let kind = token.make_sealing_key("seal").await.unwrap();
    assert!(
        kind.starts_with("RSA-2048") && kind.contains(UNCLEAR),
        "{kind}"
    );
    let mechanism = token.sealing_mechanism("seal").await.unwrap();
    assert_eq!(mechanism, Some(SealingMechanism::RsaOaep));
    assert_eq!(faults.used("C_GenerateKey"), 3);
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_failed_login_stops_all_retries_r28() {
    for code in [UNCLEAR, "CKR_PIN_INCORRECT"] {
        let tokens = Tokens::new();
        let (mut token, faults) = open(&tokens).await;
        fail_always(&faults, "C_GenerateKey", Return(UNCLEAR.into()));
        fail_always(&faults, "C_Login", Return(code.into()));

        let error = token.make_sealing_key("seal").await.unwrap_err();
        assert_eq!(faults.used("C_Login"), 1, "{error}");
        assert!(!error.message.ends_with("try again"), "{error}");
    }
}

/// Some modules list no keys while their device is offline, so a name can wrongly appear free.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_failure_never_deletes_an_old_key_of_that_name() {
    let tokens = Tokens::new();
    let (mut token, faults) = open(&tokens).await;
    let old = token
        .generate(Curve::P256, &named("key"), false)
        .await
        .unwrap();

    // Hide the key from all six searches of the name check: three classes, by ID and by label.
    faults.add(
        "blind",
        &FaultRule::new("C_FindObjects", NoObjects).times(6),
    );
    fail_always(&faults, "C_GenerateKeyPair", Return(OUTAGE.into()));

    let error = token
        .generate(Curve::P256, &old.name, false)
        .await
        .unwrap_err();
    assert_eq!(faults.used("C_GenerateKeyPair"), 1, "{error}");
    assert_eq!(token.keys().await.unwrap()[0].key, Ok(old.public_key));
}
