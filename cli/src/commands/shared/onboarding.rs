//! The options that `setup`, `recover`, `join` and `key add` have in common.

use std::net::IpAddr;
use std::path::PathBuf;

use rules::names::NodeName;
use tezos::{PublicKey, PublicKeyHash};

use super::path;
use crate::operations::host::{HostOptions, own_address};
use crate::operations::onboarding::add::Add;
use crate::operations::onboarding::device::SignerChoice;
use crate::operations::onboarding::secrets::KeySources;
use crate::operations::parse::{item, key_hash};
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct AddArgs {
    /// RPC address of your octez-node, such as 10.0.0.10
    #[arg(long, value_name = "ADDRESS")]
    octez_node: Option<String>,
    /// Address of your baker. The chain says which keys it signs with
    #[arg(long, value_name = "tz...", value_parser = key_hash)]
    baker: Option<PublicKeyHash>,
    #[command(flatten)]
    secrets: KeySourceArgs,
    /// Public key with which your baker signs its requests; create it there with `quorate connect --request-key`. With `none`,
    /// everybody may ask for signatures. May be repeated. Default: those of octez-signer on this machine, or of the
    /// enrolled keys, or a question (in a script: `none`)
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = item::<PublicKey>)]
    authorized_key: Vec<Option<PublicKey>>,
    /// Say yes: no other signer uses the key, and the other machines are yours
    #[arg(long)]
    yes: bool,
}

impl From<AddArgs> for Add {
    fn from(args: AddArgs) -> Self {
        Self {
            octez_node: args.octez_node,
            baker: args.baker,
            secrets: args.secrets.into(),
            authorized_key: args.authorized_key,
            prompt: Prompt::new(args.yes),
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct KeySourceArgs {
    /// File with a secret key, such as octez's `secret_keys`. May be repeated
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    secret_key_file: Vec<PathBuf>,
    /// File with the password of an `encrypted:` key, or with several in lines
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// If the key is in a device: the address of its signer on this machine, such as `http://127.0.0.1:20190`. With `none`,
    /// `setup` lets a node of a cluster only vote
    #[arg(long, value_name = "ADDRESS")]
    signer: Option<SignerChoice>,
}

impl From<KeySourceArgs> for KeySources {
    fn from(args: KeySourceArgs) -> Self {
        Self {
            secret_key_file: args.secret_key_file,
            password_file: args.password_file,
            signer: args.signer,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct HostArgs {
    /// IP address of this machine, in the private network of your nodes and your baker
    #[arg(long, value_name = "IP", value_parser = own_address)]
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
