//! `quorate connect`: sets up a load balancer on the baker host, and points the wallet at it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use node::config::OPS_PORT;
use rules::names::{Address, PEERS_PORT};
use tezos::PublicKeyHash;

use super::shared::path;
use crate::Result;
use crate::baker_host::frontend::DEFAULT_ADDRESS;
use crate::baker_host::services;
use crate::local::machine::Machine;
use crate::operations::connect::{Connect, authorized_key, collect_inventory, follow, show};
use crate::operations::key::parse::key_hash;
use crate::ui::Prompt;

const EXAMPLES: &str = "\
Examples:
  # Connect through any node's address
  quorate connect 10.0.0.1

  # Connect a specific wallet
  quorate connect 10.0.0.1 --base-dir DIR

  # Pick up new keys or nodes
  quorate connect

  # Create the baker's authorized key
  quorate connect --request-key";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ConnectArgs {
    /// Address of any node [default: the nodes that this host already knows]
    #[arg(value_name = "ADDRESS", value_parser = node_address)]
    node: Option<Address>,
    /// Also add this key to the baker's wallet (repeatable)
    ///
    /// By default, Quorate connects the keys that are already in the wallet, and the delegate's
    /// active and pending keys. If the cluster has only one key, it connects that key.
    #[arg(long, value_name = "KEY", value_parser = key_hash)]
    key: Vec<PublicKeyHash>,
    /// Change only this Octez wallet
    ///
    /// By default, Quorate changes your baker's wallet and every other wallet that contains one of
    /// the cluster's keys.
    #[arg(long, value_name = "DIR", value_parser = path::parser())]
    base_dir: Option<PathBuf>,
    /// Address for the load balancer [default: 127.0.0.1:6732, or the next free port]
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Only create the baker's authorized key, and print its public key
    #[arg(long, conflicts_with_all = ["node", "key", "listen"])]
    request_key: bool,
    /// Only list the bakers and signers on this host, and how to stop them
    #[arg(long, conflicts_with_all = ["node", "key", "listen", "request_key", "base_dir"])]
    show: bool,
    /// Keep running, and update the load balancers when the nodes change
    ///
    /// You only need this on a host without systemd.
    #[arg(long, conflicts_with_all = ["node", "key", "listen", "request_key", "base_dir", "show"])]
    follow: bool,
    /// Only update the generated units, and restart the one that runs `--follow`. The package does
    /// this when it is upgraded
    #[arg(long, hide = true, exclusive = true)]
    install_follower: bool,
    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl ConnectArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let prompt = Prompt::new(self.yes);
        Machine::run_hardened(config_file, async |machine| {
            if self.follow {
                return follow::run(machine).await;
            }
            if self.install_follower {
                return services::update_units(machine);
            }
            if self.request_key {
                let inventory = collect_inventory(machine);
                return authorized_key::run(&inventory, self.base_dir.as_deref(), prompt).await;
            }
            if self.show {
                show::run(machine, &collect_inventory(machine));
                return Ok(());
            }

            let connect = Connect {
                node: self.node,
                key: self.key,
                base_dir: self.base_dir,
                listen: self.listen,
                prompt,
            };
            connect.run(machine).await
        })
    }
}

fn node_address(text: &str) -> Result<Address, &'static str> {
    let address = Address::parse_user_input(text, OPS_PORT)?;

    // An address that was copied from a status screen or a wallet has the peer or signer port.
    if [PEERS_PORT, DEFAULT_ADDRESS.port()].contains(&address.port()) {
        return Address::parse_user_input(address.host(), OPS_PORT);
    }
    Ok(address)
}

fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse::<SocketAddr>()
        .ok()
        .filter(|address| address.port() != 0)
        .ok_or("expected an IP address and a port, such as 127.0.0.1:6732")
}
