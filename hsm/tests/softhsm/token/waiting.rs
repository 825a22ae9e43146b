//! Helpers that use a module and wait for its status.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use hsm::HsmError;
use hsm::parent::{Module, ModuleStatus};
use test_kit::wait_for;
use tezos::{Curve, Digest, PublicKeyHash, Signature};

/// How long a test waits for anything, on a slow machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns the module's key on `curve`.
pub(crate) fn key(module: &Module, curve: Curve) -> PublicKeyHash {
    let status = module.status().borrow().clone();
    status
        .keys
        .values()
        .find(|key| key.curve() == curve)
        .unwrap()
        .hash()
}

/// Signs, and checks that the signature is valid and has a low s.
pub(crate) async fn sign_and_verify(
    module: &Module,
    key: PublicKeyHash,
) -> Result<Signature, HsmError> {
    let known = module.status().borrow().keys.get(&key).cloned();
    let mut message = [0; 40];
    getrandom::fill(&mut message).unwrap();
    let signature = module.sign(key, *Digest::of(&message).as_bytes()).await?;

    let public_key = match known {
        Some(public_key) => public_key,
        // After a reconnect, a request can succeed just before the status lists the key again.
        None => {
            let status = wait_for_status(module, "the key that signed", |status| {
                status.keys.contains_key(&key)
            })
            .await;
            status.keys[&key].clone()
        }
    };
    public_key.verify(&message, &signature).unwrap();
    Ok(signature)
}

/// Retries until a request succeeds. Waiting for a healthy status isn't enough, because the module
/// may not have noticed the fault yet.
pub(crate) async fn wait_until_signing(module: &Module, key: PublicKeyHash) {
    let sign = async || {
        sign_and_verify(module, key)
            .await
            .map_err(|error| format!("{error:?}"))
    };

    // The outer timeout also catches a request that never returns.
    let result =
        tokio::time::timeout(WAIT_TIMEOUT, wait_for("a signature", WAIT_TIMEOUT, sign)).await;
    let status = module.status().borrow().clone();
    std::assert_matches!(
        result,
        Ok(Ok(_)),
        "no request was signed: {result:?}, {status:?}"
    );
}

/// Waits until the status of a module meets a condition.
pub(crate) async fn wait_for_status(
    module: &Module,
    description: &str,
    condition: impl Fn(&ModuleStatus) -> bool,
) -> ModuleStatus {
    let mut status = module.status();
    match tokio::time::timeout(WAIT_TIMEOUT, status.wait_for(condition)).await {
        Ok(status) => status.unwrap().clone(),
        Err(_elapsed) => panic!(
            "{description} did not happen: {:?}",
            module.status().borrow().clone()
        ),
    }
}

/// Forgets rejected PINs and reopens the token, like `quorate key reload`.
pub(crate) fn reload(module: &Module) -> Receiver<()> {
    module.retry_pins().unwrap();
    module.refresh()
}

/// Waits until a module has no error.
pub(crate) async fn wait_until_ready(module: &Module) -> ModuleStatus {
    wait_for_status(module, "a working module", |status| status.error.is_none()).await
}

/// Waits until a module has an error with this text.
pub(crate) async fn wait_for_error(module: &Module, words: &str) -> ModuleStatus {
    wait_for_status(module, words, |status| {
        status
            .error
            .as_ref()
            .is_some_and(|error| error.message.contains(words))
    })
    .await
}
