use std::error::Error;
use std::io::{self, Write as _};
use std::{env, fs};

use client::tezos::{SecretKey, Signature};
use client::{Client, Options};

const USAGE: &str = "usage: sign AUTHORIZED_KEY_FILE ADDRESS MESSAGE_FILE NODE_URL...";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [key_file, address, message_file, nodes @ ..] = arguments.as_slice() else {
        return Err(USAGE.into());
    };

    let authorized_key = SecretKey::parse(fs::read_to_string(key_file)?.trim())?;
    let message = fs::read(message_file)?;

    let signature = sign(nodes, authorized_key, address, &message).await?;
    Ok(writeln!(io::stdout(), "{signature}")?)
}

/// Requests a signature from the key at `address`. The message begins with its magic byte.
async fn sign(
    nodes: &[String],
    authorized_key: SecretKey,
    address: &str,
    message: &[u8],
) -> Result<Signature, Box<dyn Error>> {
    let mut endpoints = Vec::new();
    for node in nodes {
        endpoints.push(node.parse()?);
    }

    // The client signs each request with this key, which is separate from the baking key.
    let options = Options {
        authentication: Some(authorized_key),
        ..Options::default()
    };
    let client = Client::new(endpoints, options)?;

    let key = client.public_key(&address.parse()?).await?;
    Ok(client.sign(&key, message).await?)
}
