//! The options that `setup`, `recover`, `join` and `key add` have in common.

use std::net::IpAddr;
use std::path::PathBuf;

use rules::names::NodeName;
use tezos::{PublicKey, PublicKeyHash};

use super::{path, secret_file};
use crate::Result;
use crate::operations::config::host::{HostOptions, parse_local_address};
use crate::operations::key::parse::{key_hash, list_item};
use crate::operations::onboarding::add::Add;
use crate::operations::onboarding::device::SignerChoice;
use crate::operations::onboarding::secrets::KeySources;
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct AddArgs {
    /// RPC address of your octez-node, such as 10.0.0.10
    ///
    /// Defaults to `octez_node` in node.toml, or to an octez-node that this machine runs or uses.
    #[arg(long, value_name = "ADDRESS")]
    octez_node: Option<String>,
    /// Address of your baker, whose keys are looked up on the chain
    #[arg(long, value_name = "tz...", value_parser = key_hash)]
    baker: Option<PublicKeyHash>,
    #[command(flatten)]
    sources: KeySourceArgs,
    /// Public key with which your baker authenticates, or `none`. Can be repeated
    ///
    /// Create one on the baker host with `quorate connect --request-key`. With `none`, anyone who
    /// can reach a node can request signatures.
    ///
    /// Defaults to the authorized keys of the octez-signer that is being replaced and of this
    /// baker's enabled keys. If there are none, or the choice is in doubt, a terminal asks, and a
    /// script requires this option. A signer API that listens only on loopback needs none.
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = list_item::<PublicKey>)]
    authorized_key: Vec<Option<PublicKey>>,
    /// Confirm that no other signer uses the keys, and that the other machines are yours
    #[arg(long)]
    yes: bool,
}

impl From<AddArgs> for Add {
    fn from(args: AddArgs) -> Self {
        Self {
            octez_node: args.octez_node,
            baker: args.baker,
            sources: args.sources.into(),
            authorized_keys: args.authorized_key,
            prompt: Prompt::new(args.yes),
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct KeySourceArgs {
    /// Read secret keys from this file or Octez wallet directory. Can be repeated
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    secret_key_file: Vec<PathBuf>,
    /// Read the passwords of encrypted keys from this file, one per line
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// Address of this machine's hardware signer, such as `http://127.0.0.1:20190`
    ///
    /// On a member without keys, `quorate setup --signer none` makes it a voting-only node.
    #[arg(long, value_name = "ADDRESS")]
    signer: Option<SignerChoice>,
}

impl From<KeySourceArgs> for KeySources {
    fn from(args: KeySourceArgs) -> Self {
        Self {
            secret_key_files: args.secret_key_file,
            password_file: args.password_file,
            signer: args.signer,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct HostArgs {
    /// Private IP address at which the other nodes and the baker host reach this machine
    #[arg(long, value_name = "IP", value_parser = parse_local_address)]
    address: Option<IpAddr>,
    /// Name of this node. Default: the host name, or n1, n2 and so on
    #[arg(long)]
    name: Option<NodeName>,
}

impl From<HostArgs> for HostOptions {
    fn from(args: HostArgs) -> Self {
        Self {
            address: args.address,
            name: args.name,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct PingArgs {
    /// Send a monitoring ping to this URL once a minute while the cluster is healthy
    ///
    /// Nodes that join later inherit this setting.
    #[arg(long, value_name = "URL")]
    heartbeat_url: Option<String>,
    /// Read the URL for monitoring pings from this file, or from standard input if it is `-`
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    #[arg(conflicts_with = "heartbeat_url")]
    heartbeat_url_file: Option<PathBuf>,
}

impl PingArgs {
    pub(in crate::commands) fn url(self) -> Result<Option<String>> {
        match &self.heartbeat_url_file {
            Some(file) => secret_file::read("--heartbeat-url-file", file).map(Some),
            None => Ok(self.heartbeat_url),
        }
    }
}
