//! `quorate connect --request-key`: creates the key with which a baker authenticates its requests.
//!
//! A [`WalletClient`] has an `unrunnable_reason` if this host can't run its commands, as when the
//! baker is in a container.

use std::path::Path;
use std::time::Duration;

use node::exit::ExitError;
use tezos::PublicKey;

use super::script;
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::inventory::HostInventory;
use crate::local::wallets::AUTHORIZED_KEY_ALIAS;
use crate::ui::{Progress, Prompt, output};

/// Finds the baker's wallet, and prints the public key of its authorized key.
pub(crate) async fn run(
    inventory: &HostInventory,
    base_dir: Option<&Path>,
    prompt: Prompt,
) -> Result<()> {
    let clients = match base_dir {
        Some(dir) => vec![WalletClient::from_base_dir(&inventory.programs, dir)?],
        None => inventory.clients(),
    };
    let client = WalletClient::only_baker(&clients)?;

    // A new key can't disturb a running baker, so the host's tools may add one to a container's
    // wallet.
    let from_host = client
        .container()
        .and_then(|_| client.without_bakers())
        .filter(|client| client.commands.unrunnable_reason.is_none());
    let client = from_host.as_ref().unwrap_or(client);

    let key = obtain(client, prompt).await?;
    output::paragraph(&format!(
        "The public key of {AUTHORIZED_KEY_ALIAS} in {} is:",
        client.wallet.dir.display()
    ));
    output::line(&key.to_string());
    Ok(())
}

/// Creates the key unless the wallet already has it, and returns its public key.
pub(crate) async fn obtain(client: &WalletClient<'_>, prompt: Prompt) -> Result<PublicKey> {
    create_if_missing(client, prompt).await?;
    public_key(client)
}

async fn create_if_missing(client: &WalletClient<'_>, prompt: Prompt) -> Result<()> {
    // The baker needs an unencrypted key. Octez takes `--unencrypted` only on Mainnet, so building
    // the command involves asking octez-node which network it is on.
    let progress = Progress::start("Contacting octez-node");
    let Some(generate) = client.authorized_key_command_if_missing().await else {
        return Ok(());
    };
    drop(progress);

    let mut commands = Vec::new();
    // octez-client rejects a base directory that doesn't exist.
    if !client.wallet.dir.exists() {
        commands.push(client.commands.create_dir());
    }
    commands.push(generate);

    if let Some(reason) = client.commands.unrunnable_reason {
        return Err(ExitError::failed(format!(
            "cannot change {}, because {reason}.\n\
             Run this {}, and then repeat this command:\n\n\
             {}",
            client.wallet.dir.display(),
            client.commands.where_to_run(),
            script::listing(&commands)
        )));
    }
    script::confirm(&commands, prompt)?;
    script::run(&commands)
}

/// Asks octez-client for the public key, or reads the wallet's files if this host can't run it.
fn public_key(client: &WalletClient<'_>) -> Result<PublicKey> {
    let key = if client.commands.unrunnable_reason.is_some() {
        client.wallet.public_key(AUTHORIZED_KEY_ALIAS)
    } else {
        let _progress = Progress::start("Reading the public key");
        let shown = client
            .commands
            .octez_client(["show", "address", AUTHORIZED_KEY_ALIAS])
            .run_with_timeout(Duration::from_mins(1))?;
        // `show address` prints the key among labels and its hash, none of which parse as one.
        shown.split_whitespace().find_map(|word| word.parse().ok())
    };
    key.ok_or_else(|| {
        ExitError::failed(format!(
            "the wallet has no public key for {AUTHORIZED_KEY_ALIAS}"
        ))
    })
}
