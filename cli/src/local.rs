//! Inspects and controls this machine: its node, the node's user, and the bakers and signers that
//! run here.

mod admin_client;
pub(crate) mod dns;
pub(crate) mod exit_log;
pub(crate) mod http;
pub(crate) mod listing;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod node_toml;
pub(crate) mod octez;
pub(crate) mod old_signer;
pub(crate) mod process;
pub(crate) mod shell_command;
pub(crate) mod signer_files;
pub(crate) mod signer_url;
pub(crate) mod stopping;
pub(crate) mod systemd;
pub(crate) mod user;
pub(crate) mod wallets;
pub(crate) mod worker;

use std::path::Path;

use node::config::Config;
use node::exit::ExitError;

use crate::Result;
pub use admin_client::AdminClient;

/// Runs `work` with a client for the node that `file` configures.
pub(crate) fn with_node<T>(
    file: &Path,
    work: impl AsyncFnOnce(AdminClient) -> Result<T>,
) -> Result<T> {
    let config = Config::load(file)?;
    let client = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    runtime()?.block_on(work(client))
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| ExitError::io(format!("cannot start the async runtime: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_configuration_the_advice_is_to_use_a_node() {
        let file = Path::new("/nonexistent/node.toml");
        let error = with_node(file, async |_| Ok(())).unwrap_err();
        assert!(error.message.contains("on a node"), "{error}");
    }
}
