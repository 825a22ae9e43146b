//! Builds generic operations and authenticated requests, and sends them without a client library.

use tezos::authentication::{authentication_message, possession_authentication_message};
use tezos::{Curve, PublicKey, SecretKey};

use super::raw::{self, Response};
use super::world::{World, quoted};

/// One tez, in mutez.
pub(crate) const TEZ: u64 = 1_000_000;

/// Returns a batch in which `source` stakes one mutez for each of these fees.
pub(crate) fn staking(source: &PublicKey, fees: &[u64]) -> Vec<u8> {
    let source = source.hash().to_bytes();
    let mut contents = Vec::new();
    for fee in fees {
        contents.push(108);
        contents.extend(source);
        contents.extend(natural(*fee));
        contents.extend([1, 100, 0, 1]); // counter, gas limit, storage limit and amount
        contents.push(0);
        contents.extend(source);
        contents.extend([0xff, 6, 0, 0, 0, 2, 0x03, 0x0b]); // the `stake` entrypoint, with `Unit`
    }
    operation(&contents)
}

/// Returns an operation in which a consensus key empties its delegate's account.
pub(crate) fn drain(key: &PublicKey) -> Vec<u8> {
    operation(&[&[9], &key.hash().to_bytes()[..], &[0; 21], &[1; 21]].concat())
}

pub(crate) fn failing_noop() -> Vec<u8> {
    operation(&[17, 0, 0, 0, 1, b'!'])
}

fn operation(contents: &[u8]) -> Vec<u8> {
    [&[0x03], &[7; 32][..], contents].concat()
}

fn natural(number: u64) -> Vec<u8> {
    let low_bits = u8::try_from(number % 128).unwrap();
    match number / 128 {
        0 => vec![low_bits],
        rest => [vec![low_bits | 0x80], natural(rest)].concat(),
    }
}

/// Runs `quorate key edit`, and returns everything that it prints.
pub(crate) async fn edit_policy(world: &World, key: &PublicKey, options: &str) -> String {
    let line = format!("key edit {} {options} --yes", key.hash());
    let (succeeded, output) = world.run_command(1, &Vec::from_iter(line.split(' '))).await;
    assert!(succeeded, "{output}");

    // This command waits until its node has applied the edit.
    for id in 1..=3 {
        world.quorate(id, &["key", "check"]).await;
    }
    output
}

/// Turns on request authentication for `key`, and returns the new authorized key.
pub(crate) async fn authorize(world: &World, key: &PublicKey, curve: Curve) -> SecretKey {
    let client = SecretKey::generate(curve).unwrap();
    let option = format!("--authorized-key {}", client.public_key());
    edit_policy(world, key, &option).await;
    client
}

/// Returns the path of a signing request, which `client` authenticates if there is one.
pub(crate) fn signing_path(key: &PublicKey, message: &[u8], client: Option<&SecretKey>) -> String {
    let mut path = format!("/keys/{}?version=3", key.hash());
    if let Some(client) = client {
        let signature = client.sign(&authentication_message(&key.hash(), message));
        path.push_str(&format!("&authentication={signature}"));
    }
    path
}

/// Requests a signature until the cluster signs or refuses.
pub(crate) async fn request(
    port: u16,
    key: &PublicKey,
    message: &[u8],
    client: Option<&SecretKey>,
) -> Response {
    let path = signing_path(key, message, client);
    raw::exchange_until_decided(port, &raw::post(&path, &quoted(message))).await
}

/// Requests `key`'s proof of possession for `proved`, which `client` authenticates if there is one.
pub(crate) async fn request_proof(
    port: u16,
    key: &PublicKey,
    proved: &PublicKey,
    client: Option<&SecretKey>,
) -> Response {
    let mut path = format!("/bls_prove_possession/{}?bls_pk={proved}", key.hash());
    if let Some(client) = client {
        let message = possession_authentication_message(&key.hash(), Some(proved));
        path.push_str(&format!("&authentication={}", client.sign(&message)));
    }
    raw::exchange_until_decided(port, &raw::get(&path)).await
}
