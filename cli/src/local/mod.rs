//! What the commands share: the node of this machine, its user, the bakers and signers here, and the terminal.

mod admin_client;
pub(crate) mod http;
pub(crate) mod line;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod octez;
pub(crate) mod old_signer;
pub(crate) mod output;
pub(crate) mod process;
pub(crate) mod prompt;
pub(crate) mod stopping;
pub(crate) mod systemd;
pub(crate) mod terminal;
pub(crate) mod user;
pub(crate) mod wallets;

use std::path::Path;

use node::config::Config;
use node::exit::ExitError;

pub use admin_client::AdminClient;
pub(crate) use admin_client::activated_key;

/// Runs `work` with a client of the node's admin socket.
pub(crate) fn with_node<T>(
    file: &Path,
    work: impl AsyncFnOnce(AdminClient) -> Result<T, ExitError>,
) -> Result<T, ExitError> {
    let config = Config::load(file)?;
    let client = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    runtime()?.block_on(work(client))
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, ExitError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| ExitError::io(format!("cannot start the async runtime: {error}")))
}
