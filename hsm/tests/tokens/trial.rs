//! The compatibility checks for a token: creating keys, surviving outages and handling a wrong PIN.

use std::sync::Arc;
use std::time::Instant;

use hsm::parent::{Ceremony, Module};
use hsm::{HsmError, KeyName, PinState};
use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::{Curve, SecretKey};

use crate::device::Device;
use crate::pins::TestPins;
use crate::waiting::{
    WAIT_TIMEOUT, sign_and_verify, wait_for_error, wait_for_status, wait_until_ready,
    wait_until_signing,
};

fn pins(device: &Device) -> Arc<TestPins> {
    Arc::new(TestPins::new(device.pin.as_bytes()))
}

pub(crate) async fn open(device: &Device) -> Ceremony {
    Ceremony::open(device.config(), pins(device)).await.unwrap()
}

/// Returns a name that is unlikely to collide with keys from earlier runs. The ID is only two bytes
/// long, which is the limit on some tokens.
fn new_name() -> KeyName {
    static NEXT: std::sync::Mutex<Option<u16>> = std::sync::Mutex::new(None);
    let mut next = NEXT.lock().unwrap();
    let first = || (getrandom::u32().unwrap() % 60_000).try_into().unwrap();
    let id = next.get_or_insert_with(first);
    *id += 1;
    KeyName {
        id: Some(id.to_be_bytes().into()),
        label: Some(format!("quorate-test-{id}")),
    }
}

/// Tries every way of creating a key. Returns the supported ones, and prints why the others failed.
pub(crate) async fn create_keys(device: &Device, name: &str) -> Vec<String> {
    let mut token = open(device).await;
    let mut supported = Vec::new();
    let mut record = |capability: String, result: Result<(), HsmError>| match result {
        Ok(()) => supported.push(capability),
        Err(error) => println!("{name} cannot {capability}: {error}"),
    };

    for (number, curve) in (1..).zip([Curve::Ed25519, Curve::Secp256k1, Curve::P256]) {
        let generated = token.generate(curve, &new_name(), false).await;
        record(format!("generate-tz{number}"), generated.map(drop));
        let imported = token
            .import(&SecretKey::generate(curve).unwrap(), &new_name())
            .await;
        record(format!("import-tz{number}"), imported.map(drop));
        record(format!("copy-tz{number}"), copy(&mut token, curve).await);
    }

    let label = new_name().label.unwrap();
    if let Err(error) = token.make_sealing_key(&label).await {
        record("seal".to_owned(), Err(error));
        return supported;
    }

    let secret = SecretKey::generate(Curve::Bls12_381).unwrap().reveal();
    let sealed = token.seal(&label, "tz4", secret.as_bytes()).await.unwrap();
    drop(token);
    let token = open(device).await;
    assert_eq!(
        *token.unseal(&label, "tz4", &sealed).await.unwrap(),
        secret.as_bytes()
    );
    token
        .unseal(&label, "another tz4", &sealed)
        .await
        .unwrap_err();

    let mechanism = token.sealing_mechanism(&label).await.unwrap().unwrap();
    record(format!("seal-{mechanism:?}"), Ok(()));
    supported
}

async fn copy(token: &mut Ceremony, curve: Curve) -> Result<(), HsmError> {
    let created = token.generate(curve, &new_name(), true).await?;
    let request = token.create_copy_request().await?;
    let wrapped = token.wrap_key(request, &created.name).await?;
    token.unwrap_key(wrapped, &new_name()).await?;
    token.make_unextractable(&created.name).await.map(drop)
}

/// Simulates outages during which the library still answers from its cache, and checks that every
/// key signs again afterward.
pub(crate) async fn outages(device: &Device, name: &str) {
    let module = Module::start(device.config(), pins(device));
    let keys = wait_until_ready(&module).await.keys;
    assert!(!keys.is_empty(), "{name} has no key");
    for key in keys.keys() {
        let started = Instant::now();
        sign_and_verify(&module, *key).await.unwrap();
        if Some(key) == keys.keys().last() {
            println!("{name} signs in {:.1?}", started.elapsed());
        }
    }

    let remote = ["C_Login", "C_Sign", "C_GenerateRandom"];
    for code in [
        "CKR_DEVICE_ERROR",
        "CKR_FUNCTION_FAILED",
        "CKR_USER_TYPE_INVALID",
    ] {
        for function in remote {
            device.faults.add(
                function,
                &FaultRule::new(function, FaultAction::Return(code.into())),
            );
        }

        // The health check must notice the outage without any signing request.
        wait_for_error(&module, code).await;
        let tries = || device.faults.used("C_Login") + device.faults.used("C_Sign");
        wait_for(
            "more tries than a wrong PIN gets",
            WAIT_TIMEOUT,
            async || tries() > 5,
        )
        .await
        .unwrap();

        remote.iter().for_each(|name| device.faults.remove(name));
        for key in keys.keys() {
            wait_until_signing(&module, *key).await;
        }
    }
    println!("{name}: outages are detected, and signing resumes afterward");
}

/// Checks that a wrong PIN is tried only once, even across a restart, and never if the token
/// requires no login.
pub(crate) async fn wrong_pin(device: &Device) {
    let needs_pin = open(device).await.token().pin != PinState::NotNeeded;
    // Alter the end of the PIN, because some PINs start with a user name.
    let pins = Arc::new(TestPins::new(format!("{}0", device.pin).as_bytes()));
    let before = device.faults.calls("C_Login");

    if needs_pin {
        let refused = Ceremony::open(device.config(), Arc::<TestPins>::clone(&pins))
            .await
            .unwrap_err();
        if !refused.is_pin_error() {
            // Log in with the correct PIN to reset the token's failure counter.
            open(device).await;
            panic!(
                "this token has an unclear error for a wrong PIN, so a node would try it three \
                 times: {refused}"
            );
        }
    }

    let module = Module::start(device.config(), Arc::<TestPins>::clone(&pins));
    wait_for_status(&module, "a result", |status| {
        status.error.as_ref().is_none_or(HsmError::is_pin_error)
    })
    .await;
    assert_eq!(
        device.faults.calls("C_Login") - before,
        usize::from(needs_pin)
    );

    pins.change(Some(device.pin.as_bytes()));
    wait_until_ready(&module).await;
}
