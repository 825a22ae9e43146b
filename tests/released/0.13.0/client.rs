//! A program that uses the client of 0.13.0.

use std::error::Error;
use std::time::Duration;

use client::tezos::{PublicKey, PublicKeyHash};
use client::{Authorized, Client, ClientError, Endpoint, Options};
use tezos::{SecretKey, Signature};

pub async fn uses_every_function(key: &PublicKey) -> Result<Vec<Signature>, Box<dyn Error>> {
    let node: Endpoint = "http://127.0.0.1:6732".parse()?;
    println!("{node}");
    let options = Options {
        authentication: None,
        ..Options::default()
    };
    let client = Client::new(vec![node], options)?;
    let keys: Vec<PublicKeyHash> = match client.authorized_keys().await? {
        Authorized::Anyone => client.known_keys().await?,
        Authorized::Only(keys) => keys,
    };
    for hash in &keys {
        let found: PublicKey = client.public_key(hash).await?;
        client.prove_possession(key, Some(found)).await?;
    }
    Ok(vec![
        client.sign(key, &[0x13]).await?,
        client.prove_possession(key, None).await?,
    ])
}

pub async fn uses_everything(key: &PublicKey, own: SecretKey) -> Result<Signature, String> {
    let node: Endpoint = "http://127.0.0.1:6732".parse()?;
    let options = Options {
        authentication: Some(own),
        response_timeout: Duration::from_secs(1),
        ..Options::default()
    };
    let client: Client = Client::new(vec![node], options)?;
    client
        .sign(key, &[0x13])
        .await
        .map_err(|error| describe(&error))
}

fn describe(error: &ClientError) -> String {
    match error {
        ClientError::ErrorResponse {
            node,
            status,
            message,
        } => format!("{node} {status} {message}"),
        ClientError::NoResponse { node, why } => format!("{node} {why}"),
        ClientError::AllNodesFailed { attempts } => attempts.iter().map(describe).collect(),
        ClientError::InvalidSignature { node, why } => format!("{node} {why} {error}"),
    }
}

pub async fn uses_https(pem: &[u8], key: &PublicKeyHash) -> Result<Signature, ClientError> {
    let options = Options {
        connect_timeout: Duration::from_millis(100),
        response_timeout: Duration::from_secs(1),
        trusted_certificates: Some(pem.to_vec()),
        ..Options::default()
    };
    let node = "https://signer.example:6732".parse().unwrap();
    let client = Client::new(vec![node], options).unwrap();
    let known: Vec<PublicKeyHash> = match client.authorized_keys().await? {
        Authorized::Anyone => client.known_keys().await?,
        Authorized::Only(keys) => keys,
    };
    let key: PublicKey = client.public_key(known.first().unwrap_or(key)).await?;
    client.prove_possession(&key, Some(key.clone())).await?;
    client.prove_possession(&key, None).await
}

pub async fn needs_no_other_crate(client: &Client, address: &str) -> Result<PublicKey, ClientError> {
    let key: PublicKeyHash = address.parse().unwrap();
    client.public_key(&key).await
}
