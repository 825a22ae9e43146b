//! A program that uses what the client of 0.11.0 has in addition to 0.2.0.

use client::tezos::{PublicKey, PublicKeyHash};
use client::{Client, ClientError};

pub async fn needs_no_other_crate(client: &Client, address: &str) -> Result<PublicKey, ClientError> {
    let key: PublicKeyHash = address.parse().unwrap();
    client.public_key(&key).await
}
