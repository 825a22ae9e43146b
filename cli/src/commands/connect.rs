//! `quorate connect`: gives the baker of this machine a load balancer, and points its wallet there.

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
use crate::operations::connect::{Connect, follow, show, take_survey};
use crate::operations::parse::key_hash;
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(super) struct ConnectArgs {
    /// Address of any node. Default: those that the load balancer knows
    #[arg(value_name = "ADDRESS", value_parser = node_address)]
    node: Option<Address>,
    /// Give the baker this key too. May be repeated. Default: the keys in its wallet and its active and pending keys, or the only one
    #[arg(long, value_name = "KEY", value_parser = key_hash)]
    key: Vec<PublicKeyHash>,
    /// Change only this wallet. Default: that of your baker, and each one that has a key of the cluster
    #[arg(long, value_name = "DIR", value_parser = path::parser())]
    base_dir: Option<PathBuf>,
    /// Address of the load balancer. Default: 127.0.0.1:6732, or the next free port
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Only create the key with which your baker signs its requests, and print its public key
    #[arg(long, conflicts_with_all = ["node", "key", "listen"])]
    request_key: bool,
    /// Only show the bakers and signers of this machine, and how to stop them
    #[arg(long, conflicts_with_all = ["node", "key", "listen", "request_key", "base_dir"])]
    show: bool,
    /// Run in the foreground, and update the load balancers whenever the nodes change. Needed only without systemd
    #[arg(long, conflicts_with_all = ["node", "key", "listen", "request_key", "base_dir", "show"])]
    follow: bool,
    /// Only install and restart the unit that runs `--follow`. The package does this when it is upgraded
    #[arg(long, hide = true, exclusive = true)]
    install_follower: bool,
    /// Run the commands without a question
    #[arg(long)]
    yes: bool,
}

impl ConnectArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let connect = Connect {
            node: self.node,
            key: self.key,
            base_dir: self.base_dir,
            listen: self.listen,
            prompt: Prompt::new(self.yes),
        };

        Machine::with(file, async |machine| {
            if self.follow {
                return follow::run(machine).await;
            }
            if self.install_follower {
                return if services::uses_systemd(machine) {
                    services::start_follower()
                } else {
                    Ok(())
                };
            }
            if self.show || self.request_key {
                let survey = take_survey(machine);
                if self.request_key {
                    return connect.request_key(&survey).await;
                }
                show::run(machine, &survey.programs);
                return Ok(());
            }
            connect.run(machine).await
        })
    }
}

fn node_address(text: &str) -> Result<Address, &'static str> {
    let address = Address::typed(text, OPS_PORT)?;
    // People copy the addresses in `quorate cluster status`, and in wallets.
    match [PEERS_PORT, DEFAULT_ADDRESS.port()].contains(&address.port()) {
        true => Address::typed(address.host(), OPS_PORT),
        false => Ok(address),
    }
}

fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text
        .parse::<SocketAddr>()
        .ok()
        .filter(|address| address.port() != 0);
    address.ok_or("expected an IP address and a port, such as 127.0.0.1:6732")
}
