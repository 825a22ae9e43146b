//! Runs the same compatibility checks against every token that we can install, and against SoftHSM
//! imitating the quirks of those that we can't. `make test-hsm` shows the results.

#![allow(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod chip;
mod device;
#[expect(dead_code, reason = "other tests use the rest")]
#[path = "../softhsm/token/pins.rs"]
mod pins;
mod trial;
#[expect(dead_code, reason = "other tests use the rest")]
#[path = "../softhsm/token/waiting.rs"]
mod waiting;

use hsm::KeyName;
use shim_faults::FaultAction;
use shim_faults::FaultAction::{
    GenerateVector, IgnoreKeyType, RefuseKeyType, RefuseNonPrivate, RefuseReadOnly,
    RefuseReadWrite, Return, WrongClock,
};
use tezos::Curve;

use device::Device;

const SOFTHSM_CAPABILITIES: &str = "generate-tz1 generate-tz2 generate-tz3 import-tz1 import-tz2 \
                                    import-tz3 copy-tz2 copy-tz3 seal-AesGcm";

/// Runs all checks. The token must have the `expected` capabilities, but can have more.
async fn check(name: &str, device: Device, expected: &str) {
    let supported = trial::create_keys(&device, name).await;
    println!("{name} can: {}", supported.join(" "));
    for capability in expected.split_whitespace() {
        assert!(
            supported.iter().any(|found| found.starts_with(capability)),
            "{name} cannot {capability}"
        );
    }

    trial::outages(&device, name).await;
    trial::wrong_pin(&device).await;
    assert_eq!(device.faults.errors(), Vec::<String>::new());
}

async fn softhsm_with_quirks<const N: usize>(quirks: [(&str, FaultAction); N]) -> Device {
    let mut device = device::softhsm().await;
    for (function, action) in quirks {
        device = device.with_quirk(function, action);
    }
    device
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn your_own_token_or_softhsm_works_r28() {
    match device::own() {
        Some(own) => check("your token", own, "").await,
        None => check("SoftHSM", device::softhsm().await, SOFTHSM_CAPABILITIES).await,
    }
}

#[tokio::test]
#[ignore = "in test-all; needs kryoptic"]
async fn kryoptic_works_r28() {
    check(
        "kryoptic",
        device::kryoptic().await,
        "generate-tz3 import-tz3 seal-AesGcm",
    )
    .await;
}

#[tokio::test]
#[ignore = "in test-rest; needs a software TPM"]
async fn a_tpm_works_r28() {
    let device = device::tpm(&chip::SlowTpm::default()).await;
    check("TPM", device, "generate-tz3 seal-RsaOaep").await;
}

#[tokio::test]
#[ignore = "in test-rest; needs NSS"]
async fn nss_works_with_and_without_a_login_r28() {
    let expected = "generate-tz3 import-tz3 seal-";
    tokio::join!(
        check("NSS", device::nss("1234-user"), expected),
        check("NSS without a login", device::nss(""), expected)
    );
}

/// The quirks come from AWS's "Known issues for the PKCS #11 library" and its attribute tables,
/// `C_FindObjectsInit` in yubihsm_pkcs11.c, and object.rs in nethsm-pkcs11.
#[tokio::test]
#[ignore = "in test-rest; needs SoftHSM"]
async fn tokens_with_the_habits_of_other_hsms_work_r28() {
    let failed = "CKR_FUNCTION_FAILED".into();
    let cloud = softhsm_with_quirks([
        ("C_OpenSession", RefuseReadOnly(failed)),
        ("C_EncryptInit", GenerateVector),
        ("C_CreateObject", RefuseNonPrivate),
        ("C_GenerateKey", RefuseNonPrivate),
        ("C_GenerateKeyPair", RefuseNonPrivate),
        ("C_UnwrapKey", RefuseNonPrivate),
    ])
    .await;
    let search = RefuseKeyType("CKK_EC_EDWARDS".into(), "CKR_TEMPLATE_INCONSISTENT".into());
    let usb = softhsm_with_quirks([("C_FindObjectsInit", search)]).await;
    let network = softhsm_with_quirks([("C_FindObjectsInit", IgnoreKeyType)]).await;
    let odd = softhsm_with_quirks([
        ("C_GetTokenInfo", WrongClock),
        ("C_GenerateRandom", Return(failed)),
    ])
    .await;

    tokio::join!(
        check("like CloudHSM", cloud, SOFTHSM_CAPABILITIES),
        check("like YubiHSM 2", usb, SOFTHSM_CAPABILITIES),
        check("like NetHSM", network, SOFTHSM_CAPABILITIES),
        check("wrong clock, no random numbers", odd, SOFTHSM_CAPABILITIES),
    );
}

/// Imitates a smart card that was provisioned elsewhere.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_token_that_can_only_sign_works_r28() {
    let device = device::softhsm().await;
    trial::open(&device)
        .await
        .generate(Curve::P256, &KeyName::default(), false)
        .await
        .unwrap();

    let refuse = RefuseReadWrite("CKR_TOKEN_WRITE_PROTECTED".into());
    check("read-only", device.with_quirk("C_OpenSession", refuse), "").await;
}
