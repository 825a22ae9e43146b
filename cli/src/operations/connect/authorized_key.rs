//! `quorate connect --request-key`: creates the key with which a baker authenticates its requests.

use std::path::Path;

use node::exit::ExitError;
use tezos::PublicKey;

use super::script;
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::inventory::HostInventory;
use crate::local::wallets::AUTHORIZED_KEY_ALIAS;
use crate::ui::{Progress, Prompt, output};

/// Creates the key unless the wallet already has it, and prints its public key.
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
        .and_then(|_| WalletClient::open(&[], client.wallet.clone()))
        .filter(|client| client.unrunnable_reason.is_none());
    let client = from_host.as_ref().unwrap_or(client);

    create(client, prompt).await?;
    let key = public_key(client)?;
    output::paragraph(&format!(
        "The public key of {AUTHORIZED_KEY_ALIAS} in {} is:",
        client.wallet.dir.display()
    ));
    output::line(&key.to_string());
    Ok(())
}

async fn create(client: &WalletClient<'_>, prompt: Prompt) -> Result<()> {
    let progress = Progress::start("Contacting octez-node");
    let Some(generate) = client.authorized_key_command().await else {
        return Ok(());
    };
    drop(progress);

    let mut commands = Vec::new();
    if !client.wallet.dir.exists() {
        commands.push(client.probe_command());
    }
    commands.push(generate);

    if let Some(reason) = client.unrunnable_reason {
        return Err(ExitError::failed(format!(
            "cannot change {}, because {reason}.\n\
             Run this {}, and then repeat this command:\n\n\
             {}",
            client.wallet.dir.display(),
            client.where_to_run(),
            script::listing(&commands)
        )));
    }
    script::confirm(&commands, prompt)?;
    script::run(&commands)
}

fn public_key(client: &WalletClient<'_>) -> Result<PublicKey> {
    let key = if client.unrunnable_reason.is_some() {
        client.wallet.public_key(AUTHORIZED_KEY_ALIAS)
    } else {
        let _progress = Progress::start("Reading the public key");
        let shown = client
            .command(["show", "address", AUTHORIZED_KEY_ALIAS])
            .run_with_timeout("60")?;
        shown.split_whitespace().find_map(|word| word.parse().ok())
    };
    key.ok_or_else(|| {
        ExitError::failed(format!(
            "the wallet has no public key for {AUTHORIZED_KEY_ALIAS}"
        ))
    })
}
